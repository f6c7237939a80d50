package pgbackend

import (
	"context"
	"strings"
	"time"

	"example.com/distlock/driver"
)

const (
	pageSize = 500
	pageSQL  = "name > $2 AND name >= $3 AND name < $4 ORDER BY name LIMIT $5"
	marksSQL = `SELECT name, metadata, expires FROM public.distlock_marks WHERE prefix = $1 AND expires > clock_timestamp() AND `
)

var holdersSQL = `
	SELECT name, number, metadata, acquired, ` + secondsLeftSQL + `,
		(SELECT count(*) ` + strings.ReplaceAll(fromPlacesSQL, "$2", "l.name") + ` AND expires > now())
	FROM public.distlock_locks l
	WHERE prefix = $1 AND expires > clock_timestamp() AND `

// A heldLock is a row of holdersSQL.
type heldLock struct {
	Name []byte
	lockState
}

// A mark is a row of distlock_marks.
type mark struct {
	Name, Metadata []byte
	Expires        time.Time
}

func (b *backend) Locks(prefix string) driver.Pager[driver.Entry] {
	return pages(b, holdersSQL, prefix, func(h heldLock) ([]byte, driver.Entry) {
		return h.Name, driver.Entry{Name: string(h.Name), Info: h.info()}
	})
}

func (b *backend) Marks(prefix string) driver.Pager[driver.Mark] {
	return pages(b, marksSQL, prefix, func(m mark) ([]byte, driver.Mark) {
		return m.Name, driver.Mark{Name: string(m.Name), Metadata: string(m.Metadata), Expires: m.Expires}
	})
}

// pages lists the rows whose names begin with prefix, in order. Names are UTF-8, which has no byte 0xff.
func pages[Row any, T driver.Entry | driver.Mark](b *backend, sql, prefix string, convert func(Row) (name []byte, _ T)) driver.Pager[T] {
	last := []byte{}
	return func(ctx context.Context) ([]T, bool, error) {
		rows, err := query[Row](ctx, b.db, sql+pageSQL, b.prefix, last, []byte(prefix), []byte(prefix+"\xff"), pageSize)
		page := make([]T, len(rows))
		for i, row := range rows {
			last, page[i] = convert(row)
		}
		return page, len(rows) == pageSize, err
	}
}

var forgetSQL = `
	WITH forgotten AS (DELETE FROM public.distlock_marks WHERE prefix = $1 AND name = $2 RETURNING expires),
	` + confirmIf("NOT EXISTS (SELECT FROM forgotten)") + `
	SELECT EXISTS (SELECT FROM forgotten WHERE expires > clock_timestamp())`

func (b *backend) Forget(ctx context.Context, name string) (bool, error) {
	found, err := queryRow[yes](ctx, b.db, forgetSQL, b.prefix, []byte(name))
	return found.Yes, err
}
