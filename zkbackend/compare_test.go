package zkbackend

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"example.com/distlock/internal/core/task"
)

// checkFrom runs Check once for each address as the first.
func checkFrom(t *testing.T, o Options, addrs ...string) (errs []error) {
	for first := range uint32(len(addrs)) {
		b := refuseDown(newHastyBackend(t, &o, addrs...))
		b.ensemble.First = first
		errs = append(errs, b.Check(soon(t)))
	}
	return errs
}

// despiteStalls fails the test if try fails three times. Check passes over a server that is silent for a second, so
// a stall can change its result.
func despiteStalls(t *testing.T, try func() error) {
	t.Helper()
	var err error
	for range 3 {
		if err = try(); err == nil {
			return
		}
		t.Log(err)
	}
	t.Error(err)
}

func TestSeparateServersAreRefused(t *testing.T) {
	t.Parallel()
	a, b := single(t), strict(t).Addr()
	private := Options{Root: testRoot(t), Auth: []Auth{{"digest", []byte("app:password")}}}
	despiteStalls(t, func() error {
		for _, err := range checkFrom(t, private, a, downHere, b+"/chroot") {
			if err == nil {
				return errors.New("Check has accepted the servers")
			}
			if !task.IsPermanent(err) || !mentions(err, a, b, "do not belong to one ensemble") {
				return fmt.Errorf("got %w, want a permanent error with the cause", err)
			}
		}
		return nil
	})
}

func TestServerUnderTwoNamesIsAccepted(t *testing.T) {
	t.Parallel()
	proxy, addr := proxied(t)
	despiteStalls(t, func() error {
		root := testRoot(t)
		err := errors.Join(checkFrom(t, Options{Root: root}, addr, downHere, proxy.Addr())...)
		if task.IsPermanent(err) { // no stall excuses a refusal
			t.Fatal(err)
		}
		if sessions, _, _ := operator(t, addr).Children(root + "/sessions"); err == nil && len(sessions) > 0 {
			return fmt.Errorf("the sessions %q are still open", sessions)
		}
		return err
	})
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
