//go:build deployments

package deployments

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// A leader and its standby outlast the rotation of authority, certificates and password. After each, the servers refuse
// all that is old.
func TestRotation(t *testing.T) {
	for name, start := range map[string]func(*testing.T) rotating{
		"redis": rotatingRedis, "sentinel": rotatingSentinel, "cluster": rotatingCluster, "redlock": rotatingRedlock,
		"etcd-3.5": rotatingEtcd(etcd35), "etcd-newest": rotatingEtcd(newestEtcd), "zookeeper": rotatingZooKeeper,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRotation(t, start(t))
			for range 3 {
				r.authority++
				r.nextPassword()
				r.mount()
				r.reconnect("the files are ahead of the servers")
				r.certify()
				r.changePassword()
				r.reconnect("the servers have followed")
			}

			r.authority++
			r.certify()
			r.mountLate()
			if r.setPassword != nil {
				r.nextPassword()
				r.changePassword()
				r.mountLate()
			}

			if r.setPassword != nil && !r.events.has(distlock.EventWarning, "", "the previous one is used") {
				t.Error("no warning of the password that was ahead of the servers")
			}

			must(t, os.Remove(filepath.Join(r.dir, "..data")))
			r.changePassword() // to the same one; that forces a login on etcd, whose tokens can survive a restart
			r.reconnect("the files are missing")
			for _, param := range []string{"password_file", "ca_file", "cert_file"} {
				if !r.events.has(distlock.EventWarning, "", param+": no such file") {
					t.Errorf("no warning of %s", param)
				}
			}
			r.handOver()
		})
	}
}

// A rotation has the present secrets, and two Clients that read them from a directory.
type rotation struct {
	rotating
	t         *testing.T
	dir       string
	authority testbed.Authority
	password  string

	clients    [2]*distlock.Client // the leader's and the standby's
	events     eventLog
	leads      chan *distlock.Lock
	leader     *distlock.Lock
	stopLeader context.CancelFunc
}

func newRotation(t *testing.T, d rotating) *rotation {
	r := &rotation{rotating: d, t: t, dir: t.TempDir(), password: appUser.password, leads: make(chan *distlock.Lock, 10)}
	params := url.Values{}
	for _, name := range []string{"ca_file", "cert_file", "key_file", "password_file", "sentinel_password_file"} {
		if !strings.HasPrefix(name, "sentinel") || strings.Contains(d.url, "+sentinel") {
			params.Set(name, filepath.Join(r.dir, name))
			must(t, os.Symlink(filepath.Join("..data", name), params.Get(name)))
		}
	}
	r.certify()
	r.disconnect()
	r.mount()
	for i := range r.clients {
		r.clients[i] = openURL(t, d.url+params.Encode(), distlock.WithObserver(r.events.add), distlock.WithLogger(slog.New(slog.DiscardHandler)))
	}
	r.stopLeader = r.lead(r.clients[0])
	r.leader = r.nextLeader()
	r.lead(r.clients[1])
	return r
}

func (r *rotation) lead(c *distlock.Client) context.CancelFunc {
	ctx, stop := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	r.t.Cleanup(running.Wait)
	running.Go(func() {
		err := distlock.Lead(ctx, c, "leader", func(ctx context.Context, lock *distlock.Lock) error {
			r.leads <- lock
			<-ctx.Done()
			return nil
		})
		if err != nil || ctx.Err() == nil {
			r.t.Errorf("Lead has returned: %v", err)
		}
	})
	return stop
}

func (r *rotation) nextLeader() *distlock.Lock {
	select {
	case lock := <-r.leads:
		return lock
	case <-time.After(patience):
		r.t.Fatal("nobody leads")
		return nil
	}
}

func (r *rotation) nextPassword() {
	if r.setPassword != nil {
		r.password = rand.Text()
	}
}

func (r *rotation) changePassword() {
	if r.setPassword != nil {
		r.setPassword(r.password)
	}
}

// certify moves the servers to the present authority, and prepares them for the next.
func (r *rotation) certify() {
	for _, s := range r.servers {
		s.Certify(r.t, r.authority, r.authority, r.authority+1)
	}
}

// mount replaces all files as Kubernetes does: each is a link into ..data, which is a link to the newest directory.
func (r *rotation) mount() {
	cert, key := r.authority.IssueClient("not a user")
	files := map[string]string{
		"ca_file": max(r.authority-1, 0).PEM() + r.authority.PEM(), "cert_file": cert, "key_file": key,
		"password_file": r.password + "\n", "sentinel_password_file": "sentinel-" + r.password,
	}
	next, err := os.MkdirTemp(r.dir, "..version")
	must(r.t, err)
	for name, text := range files {
		must(r.t, os.WriteFile(filepath.Join(next, name), []byte(text), 0o600))
	}
	data := filepath.Join(r.dir, "..data")
	old, _ := filepath.EvalSymlinks(data) // there is none at first
	must(r.t, os.Symlink(filepath.Base(next), data+"_tmp"))
	must(r.t, os.Rename(data+"_tmp", data))
	must(r.t, os.RemoveAll(old))
}

// mountLate mounts the files only after the servers have refused a call, which must then succeed.
func (r *rotation) mountLate() {
	r.disconnect()
	name, result := rand.Text(), make(chan error, 1)
	go func() { result <- r.lockOnce(r.clients[1], name) }()
	eventually(r.t, "a call is refused", func() bool { return len(result) > 0 || r.events.has(distlock.EventWaiting, name, "") })
	if len(result) > 0 {
		r.t.Fatalf("with old files, Lock has returned %v", <-result)
	}
	r.mount()
	must(r.t, <-result)
	r.check("the files were late")
}

func (r *rotation) lockOnce(c *distlock.Client, name string) error {
	return distlock.Do(r.t.Context(), c, name, func(context.Context, *distlock.Lock) error { return nil }, distlock.WithWait(patience))
}

func (r *rotation) reconnect(when string) {
	r.disconnect()
	r.check(when)
}

func (r *rotation) check(when string) {
	for _, c := range r.clients {
		if err := r.lockOnce(c, "other"); err != nil {
			r.t.Fatalf("authority %d, %s: %v", r.authority, when, err)
		}
	}
	if err := r.leader.Renew(r.t.Context()); err != nil || len(r.leads) > 0 {
		r.t.Fatalf("authority %d, %s: %d new leaders; renewal: %v", r.authority, when, len(r.leads), err)
	}
}

func (r *rotation) handOver() {
	r.stopLeader()
	if next := r.nextLeader(); next.Token() <= r.leader.Token() {
		r.t.Errorf("token %v follows %v", next.Token(), r.leader.Token())
	}
	if r.events.has(distlock.EventLost, "leader", "") || r.events.contains(r.password) {
		r.t.Errorf("a loss, or the password, is among the events %v", r.events.all())
	}
}

// An eventLog keeps the events that have errors.
type eventLog struct {
	mu     sync.Mutex
	events []distlock.Event
}

func (l *eventLog) add(_ context.Context, ev distlock.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ev.Err != nil {
		l.events = append(l.events, ev)
	}
}

func (l *eventLog) all() []distlock.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.events)
}

func (l *eventLog) has(kind distlock.EventKind, name, text string) bool {
	return slices.ContainsFunc(l.all(), func(ev distlock.Event) bool {
		return ev.Kind == kind && ev.Name == name && strings.Contains(ev.Err.Error(), text)
	})
}

func (l *eventLog) contains(text string) bool { return strings.Contains(fmt.Sprint(l.all()), text) }
