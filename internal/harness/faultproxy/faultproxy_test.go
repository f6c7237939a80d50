package faultproxy_test

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/test/tier"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// silence is how long a test waits before it concludes that the proxy forwards nothing.
const silence = 100 * time.Millisecond

// patience limits each wait for something that must happen.
const patience = 30 * time.Second

// echo is a server that sends every line back. It also sends each line to the channel
// lines.
type echo struct {
	ln    net.Listener
	lines chan string
	wg    sync.WaitGroup
}

func startEcho(t *testing.T) *echo {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	e := &echo{ln: ln, lines: make(chan string, 100)}
	e.wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			e.wg.Go(func() {
				defer c.Close()
				in := bufio.NewScanner(c)
				for in.Scan() {
					e.lines <- in.Text()
					if _, err := io.WriteString(c, in.Text()+"\n"); err != nil {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() { ln.Close(); e.wg.Wait() })
	return e
}

func setup(t *testing.T, opts ...faultproxy.Option) (*echo, *faultproxy.Proxy) {
	t.Helper()
	e := startEcho(t)
	p, err := faultproxy.New(e.ln.Addr().String(), opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	return e, p
}

type client struct {
	t *testing.T
	net.Conn
	r *bufio.Reader
}

func dial(t *testing.T, p *faultproxy.Proxy) *client {
	t.Helper()
	c, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &client{t, c, bufio.NewReader(c)}
}

// wantReset checks that a new connection is refused, or ends before any data arrives.
func wantReset(t *testing.T, p *faultproxy.Proxy) {
	t.Helper()
	c, err := net.Dial("tcp", p.Addr())
	if err != nil {
		return
	}
	defer c.Close()
	c.SetReadDeadline(time.Now().Add(patience))
	if n, err := c.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read %d, %v; want a closed connection", n, err)
	}
}

func (c *client) send(line string) {
	c.t.Helper()
	if _, err := io.WriteString(c, line+"\n"); err != nil {
		c.t.Fatal(err)
	}
}

func (c *client) receive(within time.Duration) (string, error) {
	c.SetReadDeadline(time.Now().Add(within))
	line, err := c.r.ReadString('\n')
	return strings.TrimSpace(line), err
}

func (c *client) want(line string) {
	c.t.Helper()
	if got, err := c.receive(patience); got != line || err != nil {
		c.t.Fatalf("received %q, %v; want %q", got, err, line)
	}
}

func (c *client) wantSilence() {
	c.t.Helper()
	if got, err := c.receive(silence); !errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("received %q, %v; want nothing", got, err)
	}
}

func (c *client) wantEnd() {
	c.t.Helper()
	got, err := c.receive(patience)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("received %q, %v; want a closed connection", got, err)
	}
}

func (e *echo) want(t *testing.T, line string) {
	t.Helper()
	select {
	case got := <-e.lines:
		if got != line {
			t.Fatalf("the server got %q, want %q", got, line)
		}
	case <-time.After(patience):
		t.Fatalf("the server did not get %q", line)
	}
}

func (e *echo) wantNothing(t *testing.T) {
	t.Helper()
	select {
	case got := <-e.lines:
		t.Fatalf("the server got %q, want nothing", got)
	case <-time.After(silence):
	}
}

func TestForwarding(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	c.send("a")
	e.want(t, "a")
	c.want("a")
	big := strings.Repeat("x", 60_000)
	c.send(big)
	c.want(big)
	if s := p.Stats(); s.Conns != 1 || s.Open != 1 || s.RequestBytes != 2+60_001 || s.ReplyBytes != 2+60_001 {
		t.Errorf("stats: %+v", s)
	}
}

func TestCutStopsBothDirections(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	p.Cut()
	c.send("a")
	e.wantNothing(t)
	fresh := dial(t, p) // connections made during a cut are silent too
	fresh.send("b")
	e.wantNothing(t)
	p.Heal()
	c.want("a")
	fresh.want("b")
}

func TestCutReplies(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	p.CutReplies()
	c.send("a")
	e.want(t, "a")
	c.wantSilence()
	p.Uncut()
	c.want("a")
}

func TestCutRequests(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	p.CutRequests()
	c.send("a")
	e.wantNothing(t)
	p.Uncut()
	c.want("a")
}

// A request that was sent during a cut arrives after Heal, even if the client has closed
// its connection. A real network can also deliver packets that late.
func TestRequestArrivesAfterClientHungUp(t *testing.T) {
	for _, how := range []string{"orderly", "reset"} {
		t.Run(how, func(t *testing.T) {
			read := make(chan struct{}, 10)
			e, p := setup(t, faultproxy.WithInspect(func(_ bool, data []byte) ([]byte, string) {
				read <- struct{}{}
				return data, ""
			}))
			c := dial(t, p)
			c.send("first")
			c.want("first")
			e.want(t, "first")
			<-read
			p.Cut()
			c.send("late")
			<-read // a reset would discard data that the proxy has not read
			if how == "reset" {
				c.Conn.(*net.TCPConn).SetLinger(0)
			}
			c.Close()
			e.wantNothing(t)
			p.Heal()
			e.want(t, "late")
		})
	}
}

func TestSwallowReplies(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	c.send("a")
	c.want("a")
	e.want(t, "a")
	p.SwallowReplies(1)
	c.send("b")
	e.want(t, "b")
	c.wantSilence()
	// Later replies must not arrive either: the client would mistake them for the lost one.
	c.send("c")
	e.want(t, "c")
	c.wantSilence()
	fresh := dial(t, p)
	fresh.send("d")
	fresh.want("d")
	if s := p.Stats(); s.Lost != 1 {
		t.Errorf("lost %d replies, want 1", s.Lost)
	}
}

func TestFailReplies(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	p.FailReplies(1)
	c.send("a")
	e.want(t, "a")
	c.wantEnd()
	fresh := dial(t, p)
	fresh.send("b")
	fresh.want("b")
}

func TestResetAndRefuse(t *testing.T) {
	e, p := setup(t)
	c := dial(t, p)
	c.send("a")
	c.want("a")
	e.want(t, "a")
	p.Cut()
	c.send("buffered")
	e.wantNothing(t)
	p.Reset()
	c.wantEnd()
	p.Heal()
	e.wantNothing(t) // Reset discards the buffered data
	p.Refuse()
	wantReset(t, p)
	p.Heal()
	again := dial(t, p)
	again.send("b")
	again.want("b")
}

func TestDelayKeepsThroughput(t *testing.T) {
	tier.Slow(t)
	_, p := setup(t)
	c := dial(t, p)
	c.send("warm")
	c.want("warm")
	const d, n = 50 * time.Millisecond, 80
	p.Delay(d)
	start := time.Now()
	for range n {
		c.send("a")
	}
	for range n {
		c.want("a")
	}
	took := time.Since(start)
	if took < 2*d {
		t.Errorf("%d round trips took %v, want at least one delay in each direction", n, took)
	}
	if took > n*d/2 {
		t.Errorf("%d requests sent at once took %v: the delays add up", n, took)
	}
}

func TestShortDelayIsNeverEarly(t *testing.T) {
	_, p := setup(t)
	c := dial(t, p)
	for _, d := range []time.Duration{500 * time.Microsecond, 3 * time.Millisecond} {
		p.Delay(d)
		for range 5 {
			start := time.Now()
			c.send("a")
			c.want("a")
			if took := time.Since(start); took < 2*d {
				t.Errorf("a round trip took %v with a delay of %v", took, d)
			}
		}
	}
}

func TestInspect(t *testing.T) {
	inspect := func(first bool, data []byte) ([]byte, string) {
		if first {
			data = bytes.Replace(data, []byte("old"), []byte("brandnew"), 1)
		}
		if bytes.Contains(data, []byte("i am x")) {
			return data, "x"
		}
		return data, ""
	}
	e, p := setup(t, faultproxy.WithInspect(inspect))
	a, x := dial(t, p), dial(t, p)
	a.send("old")
	a.want("brandnew")
	e.want(t, "brandnew")
	x.send("i am x")
	x.want("i am x")
	e.want(t, "i am x")

	p.CutTag("x")
	x.send("buffered")
	e.wantNothing(t)
	a.send("old")
	a.want("old")
	e.want(t, "old")
	p.HealTag("x")
	x.want("buffered")
	e.want(t, "buffered")

	// Connections without a tag are cut until they get one.
	p.CutTag("")
	late := dial(t, p)
	late.send("hello")
	e.wantNothing(t)
	late.send("i am x")
	late.want("hello")
	late.want("i am x")
}

func TestServerDown(t *testing.T) {
	e, p := setup(t)
	e.ln.Close()
	wantReset(t, p)
}

func TestClose(t *testing.T) {
	_, p := setup(t)
	c := dial(t, p)
	p.Cut()
	c.send("a")
	for range 2 {
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
	c.wantEnd()
	if _, err := net.Dial("tcp", p.Addr()); err == nil {
		t.Error("a closed proxy accepts connections")
	}
	if s := p.Stats(); s.Open != 0 {
		t.Errorf("%d connections are open", s.Open)
	}
}

func TestCutHost(t *testing.T) {
	const own, other = "127.0.0.1", "127.0.0.2"
	_, p := setup(t)
	c := dial(t, p)
	p.CutHost(other)
	c.send("passes")
	c.want("passes")
	p.ResetHost(other)

	p.CutHost(own)
	c.send("waits")
	p.Heal()
	c.wantSilence()
	p.HealHost(own)
	c.want("waits")

	p.ResetHost(own)
	if got, err := c.receive(patience); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("received %q, %v; want a closed connection", got, err)
	}
}

func TestRedial(t *testing.T) {
	gone, p := setup(t)
	e := startEcho(t)
	gone.ln.Close()
	p.Redial(time.Minute)
	c := dial(t, p)
	c.send("early")
	c.wantSilence()

	late, err := faultproxy.Listen(p.Target(), e.ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer late.Close()
	c.want("early")
}
