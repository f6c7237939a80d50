package pgbackend

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// Otherwise a process would end just while its cancel is on the way.
func TestCloseEndsTheGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := (&slowServer{ping: time.Hour}).database(t)
		conn, err := db.acquire(t.Context())
		must(t, err)
		defer conn.Release()
		time.AfterFunc(grace/2, db.stop)
		if began := time.Now(); conn.Ping(brief(t)) == nil || time.Since(began) != grace/2 {
			t.Errorf("the request has ended after %v", time.Since(began))
		}
	})
}

func TestCancelThroughAPooler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := new(slowServer).database(t)
		ours, poolers := net.Pipe()
		dial := func(context.Context, string, string) (net.Conn, error) { return ours, nil }
		db.pooler.present.Store(true)
		_, err := db.dialCancel(t.Context(), dial, "", "")
		want(t, "without a synchronous standby", err, errors.ErrUnsupported)

		db.pooler.synchronous.Store(true)
		conn, err := db.dialCancel(t.Context(), dial, "", "")
		must(t, err)
		began := time.Now()
		must(t, conn.Close())
		if _, _ = io.Copy(io.Discard, poolers); time.Since(began) != 15*time.Second {
			t.Errorf("the pooler has had %v for the cancel", time.Since(began))
		}
	})
}
