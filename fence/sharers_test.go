package fence_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

func TestDocumentedFenceForSharers(t *testing.T) {
	page, err := os.ReadFile("../docs/using/fencing.md")
	must(t, err)
	statements := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^(UPDATE .*); -- a (\w+)$`).FindAllStringSubmatch(string(page), -1) {
		statements[m[2]] = m[1]
	}
	db := open(t, "sqlite3", "file:"+filepath.Join(t.TempDir(), "db")+"?_pragma=synchronous(off)")
	_, err = db.ExecContext(t.Context(), `CREATE TABLE catalog (id INT, writer BIGINT NOT NULL DEFAULT 0, latest BIGINT NOT NULL DEFAULT 0);
		INSERT INTO catalog (id) VALUES (7)`)
	must(t, err)
	for i, step := range []struct {
		who         string
		token, rows int64
	}{
		{"writer", 1, 1}, {"writer", 1, 1},
		{"reader", 3, 1}, {"reader", 2, 1}, {"reader", 3, 1},
		{"writer", 1, 0},
		{"writer", 4, 1},
		{"reader", 3, 0},
		{"reader", 7, 1}, {"reader", 5, 1},
		{"writer", 6, 0},
	} {
		r, err := db.ExecContext(t.Context(), statements[step.who], step.token)
		must(t, err)
		if rows, err := r.RowsAffected(); err != nil || rows != step.rows {
			t.Errorf("step %d: the %s with token %d has matched %d rows (%v), want %d", i, step.who, step.token, rows, err, step.rows)
		}
	}
}
