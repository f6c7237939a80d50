//go:build linux

package demo

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

var screenshots = flag.String("screenshots", "", "`directory` in which TestPage saves pictures")

// A moment is a step of a scene, and what the page must show then.
type moment struct {
	caption string
	shows   shows
}

// shows maps selectors to regular expressions for the text of the visible elements.
type shows map[string]string

// moments has scenes of each animation, the longest first. Without a flag, TestPage plays only the first of each.
var moments = []struct {
	scene   string
	moments [3]moment
}{
	{"watchdog/2", [3]moment{
		{"begins 25 s of work", shows{".server": `A’s key ([7-9]\.\d|10\.0) s left`}},
		{"ends its work", shows{".key": "A’s key", ".actor": "A has the lock its timer.* 25 s of 25 s", "#alarm": "^$"}},
		{"renewals kept B out", shows{".status": "^has no lock has the lock$"}},
	}},
	{"watchdog/1", [3]moment{
		{"is refused", shows{".server": `A’s key [3-7]\.\d s left`, "#alarm": "^$"}},
		{"TWO HOLDERS", shows{".key": "B’s key", ".actor": "A lost the lock but keeps working", "#alarm": "Two holders"}},
		{"A worked while B had the lock", shows{"#clock": "^2[5-9]", "[data-look]": "^holds still works holds$"}},
	}},
	{"evolution/1", [3]moment{
		{"SETNX lock A", shows{".status": "^has the lock has no lock$"}},
		{"A crashes", shows{".status": "^is dead"}},
		{"✕ RESULT LOCKED FOR EVER", shows{".server": "A’s key never expires"}},
	}},
	{"evolution/4", [3]moment{
		{"SET lock A", shows{".server": `A’s key \S+ s left`}},
		{"retries", shows{".status": "^is dead is waiting$"}},
		{"✓ RESULT The lock freed itself", shows{".key": "B’s key", ".status": "^is dead has the lock$"}},
	}},
	{"redlock/2", [3]moment{
		{"asks all nodes", shows{".key": "^(X’s key ){2}(no key ?){3}$", ".count": "^0 said yes"}},
		{"gets the lock", shows{".count": "^3 said yes, 3 needed"}},
		{"Acquired", shows{".key": "^(X’s key ){2}(A’s key ?){3}$", ".sum": `30,000.0 ms − elapsed \S+ ms − drift 3,002.0 ms = usable 26,`}},
	}},
	{"redlock/6", [3]moment{
		{"do not arrive", shows{"#links text": `^\? \? \?$`}},
		{"has given up", shows{".count": "^2 said yes", ".sum": "does not apply"}},
		{"Not acquired", shows{".key": "^(no key ?){5}$", ".count": "^2 said yes", "#links text": "^$"}},
	}},
	{"pause/1", [3]moment{
		{"A freezes", shows{".actor": `^A is frozen thinks it has the lock token …\d`, "#fenced": "100 .* A’s"}},
		{"B writes", shows{".key": "B’s key", ".figure": "^150 150$"}},
		{"REFUSES", fenceHolds},
	}},
	{"clock/4", [3]moment{
		{"cannot reach", shows{"#links text": "^✕ ✕$"}},
		{"steps forward", shows{".server": `node 3 no key clock \+60 s`}},
		{"One wrong clock", fenceHolds},
	}},
	{"partition/1", [3]moment{
		{"drops everything", shows{"#links text": "^✕$"}},
		{"gets the loss signal", shows{".status": "^lost the lock is waiting$"}},
		{"did not write", shows{".figure": "^150 150$", "#alarm": "^$"}},
	}},
	{"failover/1", [3]moment{
		{"A reads", shows{".server": "^primary A’s key .* replica 1 no key"}},
		{"B gets the lock", shows{".key": "^dead B’s key$", "#alarm": "Two holders"}},
		{"died with the primary", fenceHolds},
	}},
	{"amnesia/8", [3]moment{
		{"node 3 dies", shows{".key": "^(A’s key ){2}dead"}},
		{"starts again", shows{".key": "^(A’s key ){2}no key", ".status": "^thinks it has it"}},
		{"forgot its vote", fenceHolds},
	}},
}

var fenceHolds = shows{"#unfenced": "110 .*late write", "#fenced": `150 refused A.* B’s token …\d`}

func TestPage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	browser := startBrowser(t)
	tests := newSideBySide()
	defer tests.Wait()
	run := func(name string, f func(*tab)) {
		tests.run(t, name, func(t *testing.T) { f(newTab(t, browser)) })
	}
	played := map[string]bool{}
	for _, c := range moments {
		animation, _, _ := strings.Cut(c.scene, "/")
		if !played[animation] || *allScenes || *screenshots != "" {
			run(c.scene, func(p *tab) { testAnimation(p, c.scene, c.moments) })
		}
		played[animation] = true
	}
	run("pace", testPace)
	run("playground", testPlayground)
	run("other origin", testOtherOrigin)
}

// testAnimation plays a scene to its end, and then steps back through it with the keyboard.
func testAnimation(p *tab, scene string, moments [3]moment) {
	p.open(scene)
	p.press("#real-time")
	p.press("#play")
	p.await(shows{"#play": "Again"})
	p.expect(shows{"#caption": "^. RESULT"})
	_, conclusion, _ := strings.Cut(p.text("#caption"), "RESULT")
	steps := p.text("#notes, #steps") + " =>" + conclusion
	if terminal := strings.Join(strings.Fields(p.site.end()), " "); !strings.HasSuffix(terminal, ") "+steps) {
		p.Errorf("the page differs from the terminal:\n%s", steps)
	}
	for i, m := range slices.Backward(moments[:]) {
		// Stop at the first step with this text.
		for !strings.Contains(p.text("#caption"), m.caption) || strings.Count(p.text("#steps"), m.caption) > 1 {
			p.expect(shows{"#steps": "."})
			p.do(chromedp.KeyEvent(kb.ArrowLeft))
		}
		p.expect(m.shows)
		p.look(fmt.Sprint(scene, "-", i+1))
	}
}

// testPace watches a scene whose first steps are less than a millisecond apart.
func testPace(p *tab) {
	p.open("evolution/2")
	p.look("start")
	eval[any](p, `window.captions = [];
		new MutationObserver(() => captions.push(performance.now())).observe(document.querySelector("#caption"), {childList: true})`)
	p.do(chromedp.KeyEvent(" "))
	p.await(shows{"#caption": "^. RESULT", "#scenes": "never got its TTL"})
	times := eval[[]float64](p, "captions")
	if want := 2 + 7 + 1; len(times) != want { // start and notes, steps, result
		p.Fatalf("the page has shown %d captions, want %d", len(times), want)
	}
	if d := times[3] - times[2]; d < 1500 {
		p.Errorf("the first step was on the screen for %.0f ms", d)
	}
	p.press("#next")
	p.do(chromedp.KeyEvent(" "))
	p.expect(shows{"#title": "MULTI", "#play": "Continue"})
	for p.text("#steps") == "" {
		p.do(chromedp.KeyEvent(kb.ArrowRight))
	}
	p.expect(shows{"#caption": "^A sends MULTI"})
}

func testPlayground(p *tab) {
	p.open("playground")
	p.press("#play")
	p.await(shows{".actor": "^A has the lock .* work: [0-3] s.* B is waiting"})
	p.press(`[aria-label="Freeze A"]`)
	p.await(shows{".status": "^is frozen has the lock$", "#fenced": "B’s"})
	p.await(shows{"#hint": "Wake A now"})
	p.do(chromedp.KeyEvent(" ")) // the button has kept the focus
	p.await(shows{"#hint": "refused: 1", "#steps": "REFUSES it at the fence"})
	p.look("playground-1")
	p.await(shows{".actor": "B has the lock .* work: [01] s"})
	p.press(`[aria-label="Cut off B"]`)
	p.await(shows{"#steps": "B has lost the lock, so it stops without writing", ".key": "A’s key"})
	p.look("playground-2")
	p.press(`[aria-label="Kill Redis"]`)
	p.await(shows{".key": "dead", "#hint": "0 of 1", ".status": "^is waiting is waiting$"})
	p.look("playground-3")
	p.errorsOK = true
	p.site.end()
	p.await(shows{"#caption": "did not finish"})
}

func testOtherOrigin(p *tab) {
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><form method=post action="%s/play/redlock/1"><button>Win</button></form><iframe src="%[1]s"></iframe>`, p.site.url)
	}))
	defer other.Close()
	p.errorsOK = true
	p.do(chromedp.Navigate(other.URL))
	eval[any](p, `fetch(document.forms[0].action, {method: "POST", mode: "no-cors"}).catch(() => {})`)
	if resp, err := chromedp.RunResponse(p.ctx, chromedp.Click(chromedp.CSS("button"))); err != nil || resp.Status != http.StatusForbidden {
		p.Fatalf("the form got %+v, %v; want status 403", resp, err)
	}
	p.open("redlock/1") // as by a link
	if p.site.end() != "" {
		p.Error("a scene was started")
	}
	if console := p.close(); !strings.Contains(console, "frame-ancestors") {
		p.Errorf("the browser has not refused the frame:\n%s", console)
	}
}

func startBrowser(t *testing.T) context.Context {
	names := []string{"chromium", "chromium-browser", "google-chrome"}
	i := slices.IndexFunc(names, func(name string) bool { _, err := exec.LookPath(name); return err == nil })
	if i < 0 {
		testbed.Missing(t, "Chromium is missing: run internal/harness/testbed/install-deps.sh browser")
	}
	ctx, cancel := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(names[i]), chromedp.DisableGPU,
		chromedp.NoSandbox, // Ubuntu 24.04 denies it the user namespaces for that, and it opens only the tests' own pages
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
		chromedp.Flag("force-prefers-reduced-motion", true), // transitions take CPU time from the scenes
	)...)
	t.Cleanup(cancel)
	ctx, _ = chromedp.NewContext(ctx)
	t.Cleanup(func() { chromedp.Cancel(ctx) })
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	return ctx
}

// A tab is a browser window with a site for it alone. Any message in its console fails the test,
// such as an exception or a refused request for an outside resource.
type tab struct {
	*testing.T
	ctx      context.Context
	site     testSite
	close    func() (console string)
	errorsOK bool
}

func newTab(t *testing.T, browser context.Context) *tab {
	p := &tab{T: t, site: serve(t)}
	ctx, closeTab := chromedp.NewContext(browser, chromedp.WithNewWindow(true))
	messages, console := chromedp.Console(ctx), make(chan string)
	go func() {
		var text strings.Builder
		for m, err := range messages {
			if err == nil {
				fmt.Fprintln(&text, m)
			}
		}
		console <- text.String()
	}()
	ctx, cancel := context.WithTimeout(ctx, sceneTimeout)
	p.ctx, p.close = ctx, sync.OnceValue(func() string {
		closeTab()
		cancel()
		return <-console
	})
	t.Cleanup(func() {
		if text := p.close(); text != "" && !p.errorsOK {
			t.Errorf("the console says:\n%s", text)
		}
	})
	return p
}

func (p *tab) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	p.must(chromedp.Do(p.ctx, steps...))
}

func eval[T any](p *tab, script string) T {
	p.Helper()
	v, err := chromedp.Run(p.ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
	p.must(err)
	return v
}

func (p *tab) open(scene string) {
	p.do(chromedp.Navigate(p.site.url + "/#" + scene))
	p.await(shows{"#title": "."})
	p.expect(shows{"#play": "Play"})
}

// press uses a button by keyboard.
func (p *tab) press(selector string) {
	p.Helper()
	eval[any](p, fmt.Sprintf("document.querySelector(%q).focus()", selector))
	p.do(chromedp.KeyEvent(" "))
}

func (p *tab) text(selector string) string {
	p.Helper()
	return eval[string](p, fmt.Sprintf(`[...document.querySelectorAll(%q)].filter((e) => e.checkVisibility())
		.map((e) => e.innerText ?? e.textContent).join(" ").replace(/\s+/g, " ").trim()`, selector))
}

func (p *tab) compare(want shows) error {
	for selector, pattern := range want {
		if got := p.text(selector); !regexp.MustCompile(pattern).MatchString(got) {
			return fmt.Errorf("%s shows %q, want %q", selector, got, pattern)
		}
	}
	return nil
}

func (p *tab) expect(want shows) {
	p.Helper()
	p.must(p.compare(want))
}

func (p *tab) await(want shows) {
	p.Helper()
	for start := time.Now(); p.compare(want) != nil; time.Sleep(frameInterval) {
		if time.Since(start) > time.Minute {
			p.expect(want)
		}
	}
}

// look checks that the page fits a phone and a desktop, and saves pictures if the flag asks for them.
func (p *tab) look(name string) {
	p.Helper()
	for device, width := range map[string]int64{"phone": 375, "desktop": 1360} {
		p.do(chromedp.EmulateViewport(width, 800))
		if wide := eval[string](p, `[...document.querySelectorAll("html, .card, #transport")].find((e) => e.scrollWidth > e.clientWidth)?.innerText ?? ""`); wide != "" {
			p.Errorf("too wide for a %s: %q", device, wide)
		}
		if *screenshots == "" {
			continue
		}
		for _, scheme := range []string{"light", "dark"} {
			_, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
				Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
			})
			p.must(err)
			png, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
			p.must(err)
			p.must(os.MkdirAll(*screenshots, 0o777))
			file := fmt.Sprintf("%s-%s-%s.png", strings.ReplaceAll(name, "/", ""), device, scheme)
			p.must(os.WriteFile(filepath.Join(*screenshots, file), png, 0o666))
		}
	}
}
