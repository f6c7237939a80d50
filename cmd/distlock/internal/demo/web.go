package demo

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// animations lists the stories of the page. Its watchdog is slow enough to watch.
var animations = []story{
	evolution, job{ttl: 10 * time.Second, work: 25 * time.Second}.story(), redlock,
	pause, clock, partition, failover, amnesia, playground,
}

//go:embed page
var pageFiles embed.FS

// Serve serves a page that animates stories, on a port of 127.0.0.1, until ctx ends. Port 0 means
// any free port. It writes the page's address to out, and then the timeline of each scene that is
// played. A program that calls Serve must handle [ActorCommand].
func Serve(ctx context.Context, cfg Config, port int, out io.Writer) error {
	if cfg.Stories == nil {
		cfg.Stories = []string{"all"}
	}
	chosen, backends, err := cfg.check(animations)
	if port < 0 || port > 65535 {
		err = errors.New("port must be 0 to 65535")
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	ln, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	site := &site{cfg: cfg, stories: chosen, backends: backends, out: printer{out}}
	server := &http.Server{
		Handler:           site.handler(),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ReadHeaderTimeout: stallTimeout,
	}
	fmt.Fprintf(out, "Open http://%s in your browser. Ctrl-C ends the demo.\n\n", ln.Addr())
	context.AfterFunc(ctx, func() { _ = server.Close() })
	cancel(server.Serve(ln))
	site.playing.Lock() // waits until the last scene has cleaned up
	defer site.playing.Unlock()
	return context.Cause(ctx)
}

// stallTimeout limits the wait for a browser that neither reads nor writes.
const stallTimeout = 5 * time.Second

// A site plays one scene at a time, so that scenes do not disturb each other's timing.
type site struct {
	cfg      Config
	stories  []story
	backends []backend
	out      printer

	playing sync.Mutex // held from the start of a scene until it has cleaned up
	latest  atomic.Pointer[show]
}

// A show is a take that a page has asked for.
type show struct {
	take
	over     <-chan struct{}
	stop     context.CancelCauseFunc
	controls chan control
}

// A report is a line of the response to /play. It has one field. The last has Conclusion or Error.
type report struct {
	Note       string `json:",omitzero"`
	Frame      *frame `json:",omitzero"`
	Conclusion string `json:",omitzero"`
	Error      string `json:",omitzero"`
}

func (s *site) handler() http.Handler {
	files, _ := fs.Sub(pageFiles, "page") // fails only for an invalid name
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /stories", s.list)
	mux.HandleFunc("POST /play/{story}/{scene}", s.play)
	mux.HandleFunc("POST /control", s.control)
	sameOrigin := http.NewCrossOriginProtection().Handler(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Another site can point its own name at 127.0.0.1. To the browser, it then is this origin.
		if !slices.Contains([]string{"127.0.0.1", "localhost"}, (&url.URL{Host: r.Host}).Hostname()) {
			http.Error(w, "the host must be 127.0.0.1 or localhost", http.StatusForbidden)
			return
		}
		w.Header().Set("Content-Security-Policy", "default-src 'self'; frame-ancestors 'none'")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		sameOrigin.ServeHTTP(w, r)
	})
}

func (s *site) list(w http.ResponseWriter, _ *http.Request) {
	type object = map[string]any
	var list []object
	for _, st := range s.stories {
		var scenes []object
		for _, t := range st.takes(s.backends) {
			scenes = append(scenes, object{"Title": t.title, "Backend": t.backend, "Interactive": t.interactive})
		}
		list = append(list, object{
			"Name": st.name, "Question": st.question, "Setting": strings.Split(st.setting, "\n\n"), "Answer": st.answer, "Scenes": scenes,
		})
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(list) // fails if the browser has left
}

// play plays a scene, and streams reports until it ends or the browser leaves.
func (s *site) play(w http.ResponseWriter, r *http.Request) {
	var takes []take
	for _, st := range s.stories {
		if st.name == r.PathValue("story") {
			takes = st.takes(s.backends)
		}
	}
	n, err := strconv.Atoi(r.PathValue("scene"))
	if err != nil || n < 1 || n > len(takes) {
		http.Error(w, "no such scene", http.StatusNotFound)
		return
	}
	ctx, stop := context.WithCancelCause(r.Context())
	defer stop(nil)
	sh := &show{take: takes[n-1], over: ctx.Done(), stop: stop, controls: make(chan control)}
	if previous := s.latest.Swap(sh); previous != nil {
		previous.stop(errors.New("another scene was started, and only one plays at a time"))
	}

	w.Header().Set("Content-Type", "application/x-ndjson")
	rc, enc := http.NewResponseController(w), json.NewEncoder(w)
	send := func(rep report) {
		if err := errors.Join(rc.SetWriteDeadline(time.Now().Add(stallTimeout)), enc.Encode(rep), rc.Flush()); err != nil {
			stop(err)
		}
	}
	s.playing.Lock()
	defer s.playing.Unlock()
	if ctx.Err() != nil {
		send(report{Error: context.Cause(ctx).Error()})
		return
	}
	s.out.beginTake(sh.take, n, len(takes))
	pool := newPool(s.cfg) // for this scene alone, so that no server runs while the page is idle
	stage := newStage(ctx, pool, s.out, sh.backend)
	stage.page, stage.controls = send, sh.controls
	conclusion, err := stage.play(sh.scene)
	switch err = errors.Join(err, pool.close()); {
	case err == nil:
		s.out.endTake(conclusion, nil)
		send(report{Conclusion: conclusion})
	case ctx.Err() != nil:
		s.out.endTake("Stopped.", nil)
		send(report{Error: context.Cause(ctx).Error()})
	default:
		s.out.endTake("", err)
		send(report{Error: err.Error()})
	}
}

// control passes a control to the playground.
func (s *site) control(w http.ResponseWriter, r *http.Request) {
	sh := s.latest.Load()
	if sh == nil || !sh.interactive {
		http.Error(w, "the playground is not running", http.StatusConflict)
		return
	}
	var c control
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<10)).Decode(&c)
	if err == nil {
		err = c.check(usualSize[sh.backend])
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	select {
	case sh.controls <- c:
		w.WriteHeader(http.StatusNoContent)
	case <-sh.over:
		http.Error(w, "the playground has ended", http.StatusConflict)
	}
}
