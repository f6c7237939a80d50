package pgbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
)

// Without the timeline, a Client can notice neither a promotion nor a former primary. So it refuses a server that hides
// it. The exception is Amazon Aurora, whose instances share their storage, so that a failover loses no commits.

const (
	// timelineFunctions are those of serverSQL that no other statement needs.
	timelineFunctions = "pg_control_system(), pg_current_wal_lsn(), pg_walfile_name(pg_lsn)"

	// hiderSQL returns a hider, and needs no rights.
	hiderSQL = "SELECT " + startedSQL + ", " + readOnlySQL + ", current_user, current_database()"

	// auroraSQL calls the function, since Aurora is reported to leave it out of pg_proc.
	auroraSQL = "SELECT aurora_version() IS NOT NULL"
)

var errHiddenTimeline = errors.New("hides its timeline")

// A hider is a server that has refused serverSQL.
type hider struct {
	Started        int64
	ReadOnly       bool
	Role, Database string

	refusal *pgconn.PgError
}

// explain returns the server's refusal, and the ways out. As in the errors of setUp, all lines but the first are SQL.
func (h *hider) explain() error {
	cure := "use a server that supports " + timelineFunctions + ","
	if lacksRights(h.refusal) {
		cure = fmt.Sprintf("in the database %q, let an administrator run:\nGRANT EXECUTE ON FUNCTION %s TO %s;\n--", h.Database, timelineFunctions, quote(h.Role))
	}
	return fmt.Errorf("%w: %w; %s %s", errHiddenTimeline, h.refusal, cure, quarantine.Waive)
}

// refusalIn returns the server's error if it refuses a statement, and otherwise nil. Any error counts that is not of a
// passing kind, since derived products have their own codes.
func refusalIn(err error) *pgconn.PgError {
	e, _ := errors.AsType[*pgconn.PgError](err)
	passing := []string{"08", "40", "53", "57", "58"} // connection, rollback, resources, operator, system
	if !rolledBack(err) || e.Code == "55P03" || slices.Contains(passing, e.Code[:min(2, len(e.Code))]) {
		return nil
	}
	return e
}

// requireAurora is for a primary that has refused serverSQL. Its error is permanent if the server is not Aurora.
func (db *database) requireAurora(ctx context.Context, req request, refusal *pgconn.PgError) error {
	aurora, err := one(sendTo[yes](ctx, db, req, 0, auroraSQL, nil))
	if aurora.Yes {
		return nil
	}
	if err != nil && refusalIn(err) == nil {
		return err
	}
	h, err := one(sendTo[hider](ctx, db, req, 0, hiderSQL, nil))
	if err != nil {
		return err
	}
	h.refusal = refusal
	return &driver.PermanentError{Err: fmt.Errorf("%s: a failover that loses locks would go unnoticed, since the server %w", db.addresses, h.explain())}
}

// checkHiders refuses the server that has started at this time, if another host accepts writes and hides its timeline.
// Either of the two may be the former primary. The check is void for 0, which stands for any primary.
func (db *database) checkHiders(started int64) error {
	if started == 0 {
		return nil
	}
	for _, s := range db.others() {
		if h := s.lastAnswer().hider; h != nil && !h.ReadOnly && h.Started != started {
			return &driver.PermanentError{Err: fmt.Errorf("%s: two hosts accept writes, and the Client cannot tell which is the former primary, since %s %w",
				db.addresses, s.address, h.explain())}
		}
	}
	return nil
}
