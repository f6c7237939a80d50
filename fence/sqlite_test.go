package fence_test

import (
	"errors"
	"path/filepath"
	"testing"

	_ "github.com/ncruces/go-sqlite3/driver"

	"example.com/distlock/fence"
)

func TestSQLite(t *testing.T) {
	t.Parallel()
	source := "file:" + filepath.Join(t.TempDir(), "db") + "?_pragma=busy_timeout(30000)&_pragma=synchronous(off)"
	db := open(t, "sqlite3", source)
	s := (&store{client: sqlClient{db, newSQL}, admin: db}).create(t)
	testSQL(t, s)
	t.Run("spoiled replies", func(t *testing.T) { spoiledReplies(t, s.reset(t), source, postgresReplies) })
	t.Run("documented column", func(t *testing.T) { documentedColumn(t, db, false) })
	t.Run("wrong fence", func(t *testing.T) {
		wantError(t, sqlClient{db, newMySQL}.Do(t.Context(), "", "n", token(1), nothing), "use fence.SQL")
	})
	t.Run("a name with NUL is stored as it is", func(t *testing.T) {
		_, err := db.ExecContext(t.Context(), "INSERT INTO distlock_fence VALUES ($1, 0, 2)", "a\x00b")
		must(t, err)
		if err := s.claim(t, "a\x00b", 1); !errors.Is(err, fence.ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
	})
}
