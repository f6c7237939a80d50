package fence_test

import (
	"database/sql"
	"os"
	"regexp"
	"testing"
)

// documentedColumn runs the manual's statements for a column on the row. The table gets its generation while in use.
func documentedColumn(t *testing.T, db *sql.DB, mysql bool) {
	page, err := os.ReadFile("../docs/using/fencing.md")
	must(t, err)
	addColumn := regexp.MustCompile(`ALTER TABLE orders[^;]+`).FindAllString(string(page), -1)
	update := regexp.MustCompile("UPDATE orders[^`]+").FindString(string(page))
	for _, statement := range []string{`CREATE TABLE orders (id INT PRIMARY KEY)`, addColumn[0], `INSERT INTO orders VALUES (7, 1000)`, addColumn[1]} {
		_, err := db.ExecContext(t.Context(), statement)
		must(t, err)
	}
	claim := func(generation, token int64) (sql.Result, error) {
		if mysql {
			return db.ExecContext(t.Context(), regexp.MustCompile(`\$\d`).ReplaceAllString(update, "?"), generation, token, 7, generation, token)
		}
		return db.ExecContext(t.Context(), update, generation, token, 7)
	}
	const large = 1 << 62 // its neighbors are equal as floats
	for _, step := range []struct {
		who                     string
		generation, token, rows int64
	}{
		{"a holder from before the stored token", 0, 999, 0},
		{"the holder of the stored token", 0, 1000, 1},
		{"a backend with smaller tokens", 1, 64, 1},
		{"the same holder again", 1, 64, 1},
		{"its predecessor", 1, 32, 0},
		{"a holder of the first backend", 0, 1001, 0},
		{"a backend with larger tokens", 2, large, 1},
		{"its predecessor", 2, large - 1, 0},
		{"a holder of the second backend", 1, 96, 0},
	} {
		result, err := claim(step.generation, step.token)
		must(t, err)
		if rows, err := result.RowsAffected(); err != nil || rows != step.rows {
			t.Errorf("%+v: matched %d rows (%v)", step, rows, err)
		}
	}
}
