package sqlfence

import (
	"context"
	"errors"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/fence/internal/claim"
)

// answers is a Tx with fixed replies. It stands for a database, since a real one cannot be made to
// return rows that contradict the statements before.
type answers struct {
	changed          int64
	definition, name string
	row              claim.Claim
}

func (a answers) Exec(context.Context, string, ...any) (int64, error) { return a.changed, nil }
func (a answers) QueryRow(context.Context, string, ...any) Row        { return a }
func (answers) Commit(context.Context) error                          { return nil }
func (answers) Rollback(context.Context)                              {}

func (a answers) Scan(dest ...any) error {
	for i, d := range dest {
		switch d := d.(type) {
		case *string:
			*d = []string{a.name, a.definition}[i]
		case *uint32:
			*d = a.row.Generation
		case *distlock.Token:
			*d = a.row.Token
		}
	}
	return nil
}

// A claim is granted or stale only if the replies of the database say so.
func FuzzReplies(f *testing.F) {
	const table = "CREATE TABLE `distlock_fence` (\n  `name` varbinary(512) NOT NULL\n)"
	long := strings.Repeat("x", 5000)
	f.Add(int64(1), table+" ENGINE=InnoDB DEFAULT CHARSET=utf8mb4", "n", uint32(1), uint64(64))
	f.Add(int64(0), table+" ENGINE=InnoDB", "n", uint32(2), uint64(32))
	f.Add(int64(0), table+" ENGINE=InnoDB", "N", uint32(1), uint64(64))
	f.Add(int64(0), table, "n", uint32(0), uint64(96))
	f.Add(int64(1), "COMMENT='ENGINE=InnoDB'", "n", uint32(1), uint64(64))
	f.Add(int64(2), long, long, uint32(0), uint64(0))
	f.Fuzz(func(t *testing.T, changed int64, definition, name string, generation uint32, token uint64) {
		ours, errStale := claim.Claim{Generation: 1, Token: 64}, errors.New("stale")
		a := answers{changed, definition, name, claim.Claim{Generation: generation, Token: distlock.Token(token)}}
		try := func(d *Dialect, a answers) error {
			fence := Fence{Dialect: d, Generation: ours.Generation, Stale: func(string, claim.Claim, claim.Claim) error { return errStale }}
			return fence.Claim(t.Context(), a, "n", ours.Token)
		}
		check := func(err error, granted, stale bool) {
			t.Helper()
			if err == nil && !granted || err == errStale && !stale || err != nil && len(err.Error()) > 1000 {
				t.Errorf("%.300v from the replies %.300v", err, a)
			}
		}
		check(try(Postgres, a), changed == 1, changed == 0 && a.row.After(ours))
		locksRows := strings.Contains(definition, "ENGINE=InnoDB") || changed == 0 // 0: the probe was rolled back
		check(try(MySQL, a), locksRows && name == "n" && a.row == ours, locksRows && name == "n" && a.row.After(ours))

		// No later table option can hide the engine.
		a.definition = table + " ENGINE=MyISAM " + definition
		check(try(MySQL, a), false, false)
	})
}
