package pgbackend

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

func TestFailingConnectsArePaced(t *testing.T) {
	for took, most := range map[time.Duration]int32{10 * time.Millisecond: 1200, 2 * time.Second: 27} {
		synctest.Test(t, func(t *testing.T) {
			config, err := pgxpool.ParseConfig("postgres://127.0.0.1/shop?sslmode=disable")
			must(t, err)
			var dials atomic.Int32
			config.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) {
				dials.Add(1)
				time.Sleep(took)
				return nil, net.ErrClosed
			}
			db, err := newDatabase(config, Options{MaxConns: 4})
			must(t, err)
			defer db.pool.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var callers sync.WaitGroup
			for range 4 {
				callers.Go(func() {
					for ctx.Err() == nil {
						_, _ = db.acquire(ctx)
					}
				})
			}
			if callers.Wait(); dials.Load() > most || dials.Load() < most/3 {
				t.Errorf("%d attempts in a minute, of %v each; want %d to %d", dials.Load(), took, most/3, most)
			}
		})
	}
}
