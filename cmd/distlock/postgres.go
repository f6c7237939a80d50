package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/serverurl"
)

// For PostgreSQL, the command itself does the work of package admin, so that programs do not link it.

func isPostgres(u *serverurl.URL) bool {
	return u.Scheme.Name == "postgres" || u.Scheme.Name == "postgresql"
}

// A postgresDriver is the driver of package pgbackend.
type postgresDriver interface {
	driver.Inspector
	driver.Lister
	Borrow(ctx context.Context) (conn *pgxpool.Conn, quotedSchema string, err error)
}

// askPostgres returns the rows of a query, in which $1 is the quoted schema, and "ours" has the pg_class rows of the
// driver's tables. The fields of Row have the names of the columns.
//
// It sends one statement, so a pooler may change the server's connection afterwards. The rows come as JSON, which no
// setting of the role affects.
func askPostgres[Row any](ctx context.Context, d postgresDriver, query string) (rows []Row, err error) {
	conn, schema, err := d.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	err = conn.QueryRow(ctx, `
		WITH ours AS (
			SELECT c.*, $1::text AS schema FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE n.nspname = (parse_ident($1))[1] AND c.relname IN ('distlock_locks', 'distlock_buckets', 'distlock_marks'))
		SELECT coalesce(json_agg(q), '[]') FROM (`+query+`) q`, schema).Scan(&rows)
	return rows, err
}

// allTables is the number of the driver's tables.
const allTables = 3

// countTables also counts the tables that the role may not use.
func countTables(ctx context.Context, d postgresDriver) (int, error) {
	rows, err := askPostgres[struct{}](ctx, d, "SELECT relname FROM ours")
	return len(rows), err
}

// A postgresVisitor is the driver for a [serverurl.URL.Visitor]. It never creates the tables, since they would belong
// to the operator's role, and perhaps be in a mistyped database. Without them, it finds no locks and no marks.
type postgresVisitor struct {
	postgresDriver
	unused bool // set by Check
}

var _ admin.Finder = (*postgresVisitor)(nil)

func (v *postgresVisitor) Check(ctx context.Context) error {
	switch n, err := countTables(ctx, v); {
	case err != nil:
		return err
	case n == 0:
		v.unused = true
		return nil
	case n < allTables:
		return &driver.PermanentError{Err: fmt.Errorf("the schema has only %d of the %d tables; run distlock check with the role of your services, "+
			"which creates the others or prints their SQL", n, allTables)}
	}
	return v.postgresDriver.Check(ctx)
}

func (v *postgresVisitor) Inspect(ctx context.Context, name string) (driver.Info, error) {
	if v.unused {
		return driver.Info{}, nil
	}
	return v.postgresDriver.Inspect(ctx, name)
}

func (v *postgresVisitor) Locks(prefix string) driver.Pager[driver.Entry] {
	return unlessUnused(v, v.postgresDriver.Locks(prefix))
}

func (v *postgresVisitor) Marks(prefix string) driver.Pager[driver.Mark] {
	return unlessUnused(v, v.postgresDriver.Marks(prefix))
}

func unlessUnused[T driver.Entry | driver.Mark](v *postgresVisitor, next driver.Pager[T]) driver.Pager[T] {
	return func(ctx context.Context) ([]T, bool, error) {
		if v.unused {
			return nil, false, nil
		}
		return next(ctx)
	}
}

func (v *postgresVisitor) Forget(ctx context.Context, name string) (bool, error) {
	if v.unused {
		return false, nil
	}
	return v.postgresDriver.Forget(ctx, name)
}

// Find counts every prefix as used once the tables exist, since an idle prefix has no rows.
func (v *postgresVisitor) Find(ctx context.Context, name string) (admin.Found, error) {
	found := admin.Found{Used: !v.unused}
	marks, _, err := v.Marks(name)(ctx)
	if len(marks) > 0 && marks[0].Name == name { // it sorts before the names that begin with it
		found.Mark = &marks[0]
	}
	return found, err
}
