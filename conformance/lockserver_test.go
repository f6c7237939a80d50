package conformance_test

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

type (
	request struct {
		Name, Owner string
		TTL         time.Duration
	}
	reply struct {
		OK        bool
		Number    uint64
		Remaining time.Duration // until the lock of another owner expires
	}
)

// lockServer is a small lock server that speaks JSON over HTTP.
type lockServer struct {
	mu       sync.Mutex
	addr     string
	http     *http.Server
	number   uint64 // of the last owner
	locks    map[string]held
	released map[string]bool // owners that have sent a release, and whether they held the lock
}

type held struct {
	owner   string
	number  uint64
	expires time.Time
}

func startLockServer(t testing.TB) *lockServer {
	t.Helper()
	s := &lockServer{locks: map[string]held{}, released: map[string]bool{}}
	s.start(t)
	t.Cleanup(s.stop)
	return s
}

// start starts the server. After a stop, it uses the same address again.
func (s *lockServer) start(t testing.TB) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	ln, err := net.Listen("tcp", cmp.Or(s.addr, "127.0.0.1:0"))
	for try := 0; err != nil && try < 100; try++ { // the port may still be in use by an old connection
		time.Sleep(50 * time.Millisecond)
		ln, err = net.Listen("tcp", s.addr)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.addr, s.http = ln.Addr().String(), &http.Server{Handler: s}
	go s.http.Serve(ln)
}

func (s *lockServer) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.http.Close()
}

func (s *lockServer) url() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return "http://" + s.addr
}

func (s *lockServer) expire(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.locks, name)
}

func (s *lockServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q request
	if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a, ok := s.handle(strings.TrimPrefix(r.URL.Path, "/"), q)
	if !ok {
		http.Error(w, "already released", http.StatusGone)
		return
	}
	_ = json.NewEncoder(w).Encode(a) // an error means that the client has disconnected; it retries
}

// handle processes a request. ok is false if an acquire request arrives after the release
// of the same owner.
func (s *lockServer) handle(op string, q request) (a reply, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	l, taken := s.locks[q.Name]
	taken = taken && now.Before(l.expires)
	own := taken && l.owner == q.Owner
	had, released := s.released[q.Owner]

	switch op {
	case "acquire":
		if released {
			return reply{}, false
		}
		if taken && !own {
			return reply{Remaining: l.expires.Sub(now)}, true
		}
		if !own {
			s.number++
			l = held{owner: q.Owner, number: s.number}
		}
		l.expires = now.Add(q.TTL)
		s.locks[q.Name] = l
		return reply{OK: true, Number: l.number}, true
	case "renew":
		if own {
			l.expires = now.Add(q.TTL)
			s.locks[q.Name] = l
		}
	case "release":
		if released {
			own = had // a repeated release gets the same reply
		} else if own {
			delete(s.locks, q.Name)
		}
		s.released[q.Owner] = own
	}
	return reply{OK: own}, true
}

// link is the connection of a client to the server. Tests can cut it and slow it down.
type link struct {
	*http.Transport
	delay atomic.Int64 // of replies

	mu     sync.Mutex
	healed chan struct{} // nil unless the link is cut
}

// newLink keeps enough connections for the renewals of loss/many-renewed, which come all at once.
func newLink() *link { return &link{Transport: &http.Transport{MaxIdleConnsPerHost: 64}} }

func (l *link) cut() (heal func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	healed := make(chan struct{})
	l.healed = healed
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.healed = nil
		close(healed)
	})
}

// pass waits while the link is cut.
func (l *link) pass(ctx context.Context) error {
	l.mu.Lock()
	healed := l.healed
	l.mu.Unlock()
	if healed == nil {
		return nil
	}
	select {
	case <-healed:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// RoundTrip implements http.RoundTripper.
func (l *link) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := l.pass(r.Context()); err != nil {
		return nil, err
	}
	resp, err := l.Transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	time.Sleep(time.Duration(l.delay.Load()))
	if err := l.pass(r.Context()); err != nil {
		resp.Body.Close()
		return nil, err
	}
	return resp, nil
}
