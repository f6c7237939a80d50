package zkbackend

import (
	"net"
	"testing"

	"example.com/distlock/internal/lib/core/task"
)

// checkFrom runs Check once for each address as the first.
func checkFrom(t *testing.T, o Options, addrs ...string) (errs []error) {
	for first := range uint32(len(addrs)) {
		b := newTestBackend(t, &o, addrs...)
		b.ensemble.First = first
		errs = append(errs, b.Check(soon(t)))
	}
	return errs
}

func TestSeparateServersAreRefused(t *testing.T) {
	t.Parallel()
	a, b := single(t), patient(t).Addr()
	private := Options{Root: testRoot(t), Auth: []Auth{{"digest", []byte("app:password")}}}
	for _, err := range checkFrom(t, private, a, "127.0.0.1:1", b+"/chroot") {
		if !task.IsPermanent(err) || !mentions(err, a, b, "do not belong to one ensemble") {
			t.Errorf("got %v, want a permanent error with the cause", err)
		}
	}
}

func TestServerUnderTwoNamesIsAccepted(t *testing.T) {
	t.Parallel()
	proxy, addr := proxied(t)
	root := testRoot(t)
	for _, err := range checkFrom(t, Options{Root: root}, addr, "127.0.0.1:1", proxy.Addr()) {
		if err != nil {
			t.Error(err)
		}
	}
	if sessions, _, _ := operator(t, addr).Children(root + "/sessions"); len(sessions) > 0 {
		t.Errorf("the sessions %q are still open", sessions)
	}
}

// mustAccept checks that three members pass for one ensemble, beside a silent one. Starting them takes seconds, so it
// uses those of another test.
func mustAccept(t *testing.T, addrs []string) {
	t.Helper()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	private := Options{Root: testRoot(t), Auth: []Auth{{"digest", []byte("app:password")}}}
	for _, err := range checkFrom(t, private, addrs[0], addrs[1], silent.Addr().String(), addrs[2]+"/chroot") {
		if err != nil {
			t.Error(err)
		}
	}
}
