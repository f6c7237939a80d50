package pgbackend

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// pgx looks for the primary by trying one address after another. A machine that is switched off would cost each new
// connection the whole ConnectTimeout, which is more than many calls have. So a first search skips the addresses that
// do not accept a connection within quickDial. Only if it finds no primary does a second one wait for them.
//
// quickDial outlasts a lost SYN, which TCP repeats after a second, and any usual distance. Otherwise those would lead past
// the primary to the next host, which may be frozen, or be a former primary that grants the same locks again.
const quickDial = 1250 * time.Millisecond

var errSkipped = errors.New("no answer within " + quickDial.String())

// A search is the kind of search for the primary. It is the value of the context key connecting.
type search uint8

const (
	quick search = iota
	patient
)

// findPrimary returns an idle connection, or else a new one.
func (db *database) findPrimary(ctx context.Context) (*pgxpool.Conn, error) {
	conn, err := db.pool.Acquire(context.WithValue(ctx, connecting{}, quick))
	if errors.Is(err, errSkipped) && !misconfigured(err) && !refusesLogin(err) {
		return db.pool.Acquire(context.WithValue(ctx, connecting{}, patient))
	}
	return conn, err
}

// allowQuickSearches makes the pool follow the kind of search that a context names.
func allowQuickSearches(config *pgxpool.Config) {
	beforeConnect := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) (err error) {
		if beforeConnect != nil {
			err = beforeConnect(ctx, c)
		}
		skipSlowAddresses(c)
		return err
	}
}

// skipSlowAddresses changes the config of one connection. pgx looks up all hosts before it dials the first.
func skipSlowAddresses(c *pgx.ConnConfig) {
	lookup, dial := c.LookupFunc, c.DialFunc
	several := strings.Contains(hostsOf(c), ",")
	c.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		addresses, err := lookup(ctx, host)
		several = several || len(addresses) > 1
		return addresses, err
	}
	var skipped []string // with sslmode=prefer, pgx would try each again without TLS
	c.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		switch {
		case ctx.Value(connecting{}) != quick, !several:
			return dial(ctx, network, address)
		case slices.Contains(skipped, address):
			return nil, errSkipped
		}
		end := time.Now().Add(quickDial)
		ctx, cancel := context.WithDeadline(ctx, end)
		defer cancel()
		conn, err := dial(ctx, network, address)
		if err != nil && !time.Now().Before(end) {
			skipped, err = append(skipped, address), errSkipped
		}
		return conn, err
	}
}
