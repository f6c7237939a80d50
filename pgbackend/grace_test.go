package pgbackend

import (
	"testing"
	"testing/synctest"
	"time"
)

// Otherwise a process would end just while its cancel is on the way.
func TestCloseEndsTheGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := (&slowServer{ping: time.Hour}).database(t)
		conn, err := db.acquire(t.Context(), request{})
		must(t, err)
		defer conn.Release()
		time.AfterFunc(grace/2, db.stop)
		if began := time.Now(); conn.Ping(brief(t)) == nil || time.Since(began) != grace/2 {
			t.Errorf("the request has ended after %v", time.Since(began))
		}
	})
}
