package sqlfence

import (
	"context"
	"fmt"
	"regexp"
	"strings"
)

var engineOption = regexp.MustCompile(`(?m)^\) .*?\bENGINE=(\w+)`)

// checkEngine refuses a MySQL table that is not in InnoDB. MyISAM and others accept all our
// statements, but lock no rows. The engine cannot change while a transaction uses the table.
//
// information_schema knows the engine too, but on MySQL a query of it takes the transaction's
// snapshot.
func checkEngine(ctx context.Context, q Querier, table, name string) error {
	var shown, definition string
	if err := q.QueryRow(ctx, `SHOW CREATE TABLE `+table).Scan(&shown, &definition); err != nil {
		return hideNoRows(err)
	}
	if !strings.HasPrefix(definition, "CREATE TABLE ") {
		return fmt.Errorf("unexpected reply: table %s is defined as %.40q", table, definition)
	}
	switch engine := engineOption.FindStringSubmatch(definition); {
	case engine == nil: // some sql_modes, such as ANSI, hide it
		return checkRollback(ctx, q, table, name)
	case engine[1] != "InnoDB":
		return wrongEngine(table)
	}
	return nil
}

// checkRollback refuses a table that cannot take back a change to the row of name. The row stays
// locked, since its lock is older than the savepoint.
//
// Without row locks, another claim can restore the row, which looks like a rollback. So the server must
// also confirm the change, and not warn that the rollback was incomplete.
func checkRollback(ctx context.Context, q Querier, table, name string) error {
	negate := fmt.Sprintf(`UPDATE %s SET token = -token WHERE name = X'%x'`, table, name)
	if _, err := q.Exec(ctx, `SAVEPOINT distlock_probe`); err != nil {
		return err
	}
	changed, err := q.Exec(ctx, negate+` AND token > 0`)
	if err != nil {
		return err
	}
	if _, err := q.Exec(ctx, `ROLLBACK TO SAVEPOINT distlock_probe`); err != nil {
		return err
	}
	var warnings int
	if err := q.QueryRow(ctx, `SHOW COUNT(*) WARNINGS`).Scan(&warnings); err != nil {
		return hideNoRows(err)
	}
	switch repaired, err := q.Exec(ctx, negate+` AND token < 0`); {
	case err != nil:
		return err
	case repaired != 0:
		return wrongEngine(table)
	case changed != 1, warnings != 0:
		return fmt.Errorf("the server has not confirmed a rollback: table %s needs ENGINE=InnoDB, and the claim must come before writes to tables of other engines", table)
	}
	return nil
}

func wrongEngine(table string) error {
	return fmt.Errorf("the engine of table %[1]s is not InnoDB, whose row locks the fence needs: run ALTER TABLE %[1]s ENGINE=InnoDB", table)
}
