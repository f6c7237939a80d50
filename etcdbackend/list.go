package etcdbackend

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/pathname"
)

var _ driver.Lister = (*backend)(nil)

// Locks implements driver.Lister. Each queue comes from one revision: if a page ends in a queue, Locks
// reads that queue again.
func (b *backend) Locks(prefix string) driver.Pager[driver.Entry] {
	root := b.locks()
	s := b.conn.Scan(root, pathname.Escape(prefix))
	return func(ctx context.Context) (page []driver.Entry, more bool, err error) {
		r, err := s.Next(ctx)
		if err != nil {
			return nil, false, err
		}
		for kvs := r.Kvs; len(kvs) > 0; {
			element, _, isDir := strings.Cut(string(kvs[0].Key[len(root):]), "/")
			dir, n := []byte(root+element+"/"), 1
			for isDir && n < len(kvs) && bytes.HasPrefix(kvs[n].Key, dir) {
				n++
			}
			queue := contenders(kvs[:n])
			kvs = kvs[n:]
			name, ok := pathname.Name(element)
			if !ok || !isDir {
				continue
			}
			if len(kvs) == 0 && conn.Truncated(r) {
				if queue, err = b.readQueue(ctx, name); err != nil {
					return nil, false, err
				}
			}
			if len(queue) > 0 {
				slices.SortFunc(queue, byAge)
				page = append(page, driver.Entry{Name: name, Info: holdersOf(queue)[0]})
			}
		}
		return page, s.More(), nil
	}
}

// Marks implements driver.Lister.
func (b *backend) Marks(prefix string) driver.Pager[driver.Mark] {
	root := b.marks()
	s := b.conn.Scan(root, pathname.Escape(prefix))
	return func(ctx context.Context) (page []driver.Mark, more bool, err error) {
		r, err := s.Next(ctx)
		if err != nil {
			return nil, false, err
		}
		for _, kv := range r.Kvs {
			name, ok := pathname.Name(string(kv.Key[len(root):]))
			if !ok || overdue(kv.Value, r.Header.RaftTerm) {
				continue
			}
			page = append(page, markOf(name, kv.Value))
		}
		return page, s.More(), nil
	}
}

// markOf describes the mark that has this value.
func markOf(name string, value []byte) driver.Mark {
	m := driver.Mark{Name: name}
	if expires, _, ok := parseMark(value); ok {
		m.Expires, value = expires, value[:bytes.LastIndexByte(value, '\n')]
	}
	_, m.Metadata = parseValue(value)
	return m
}

// Forget deletes the mark that it has read, so a request that arrives late leaves a newer mark alone.
// It puts nothing, so a full server accepts it. The mark's lease is left to expire.
func (b *backend) Forget(ctx context.Context, name string) (bool, error) {
	key := b.done(name)
	mark, term, err := b.conn.Get(ctx, key)
	if mark == nil {
		return false, err
	}
	if _, _, err := b.conn.Txn(ctx, conn.If(conn.ModifiedAt(key, mark.ModRevision), conn.OpDelete(key))); err != nil {
		return false, err
	}
	return !overdue(mark.Value, term), nil
}
