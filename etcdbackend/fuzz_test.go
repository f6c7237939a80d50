package etcdbackend

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/pathname"
	"example.com/distlock/internal/test/backendtest"
)

// The targets in this file need no server. They use fakes, since a real one never sends most of
// their inputs.

// someTime returns a time between the years 1970 and 2527.
func someTime(ms uint64) time.Time { return time.UnixMilli(int64(ms % (1 << 44))) }

// Any metadata survives. Of a foreign value, only a time at its beginning is not metadata.
func FuzzValue(f *testing.F) {
	for _, text := range []string{"2026-07-14T09:26:53.589Z host=web-7 pid=4711", "2026-07-14T09:26:53+02:00", "2026-07-14 09:26", "", " \xff\n"} {
		f.Add(text, uint64(1781234567890))
	}
	timed := regexp.MustCompile(`^\d{4}-\d\d-\d\dT[^ ]+( |$)`)
	f.Fuzz(func(t *testing.T, text string, ms uint64) {
		value := entryValue(someTime(ms), text)
		if at, metadata := parseValue([]byte(value)); !at.Equal(someTime(ms)) || metadata != text {
			t.Errorf("%q was parsed as %v and %q", value, at, metadata)
		}
		at, metadata := parseValue([]byte(text))
		if whole := metadata == text; whole && !at.IsZero() || !whole && timed.FindString(text)+metadata != text {
			t.Errorf("%q was parsed as %v and %q", text, at, metadata)
		}
	})
}

// A mark ends before its lease only if its last line says so, in the form of docs/wire.md. No
// metadata can pass for that line.
func FuzzMarkValue(f *testing.F) {
	const line = "\nexpires=2020-07-16T09:26:53.590Z term=7"
	for _, text := range []string{
		"2020-07-14T09:26:53.589Z host=web-7" + line, line[1:], line + "\n", line + "0x", line + " and more",
		"\nexpires= 2020-07-16T09:26:53.590Z   term= 7", "\nexpires=2020-07-16 term=7", "\nexpires=2020-07-16T09:26:53Z term=-7", "",
	} {
		f.Add(text, uint64(1781234567890), int64(48*time.Hour), uint64(7))
	}
	form := regexp.MustCompile(`\nexpires=\d{4}-\d\d-\d\dT[^ \n]+ term=\d+$`)
	f.Fuzz(func(t *testing.T, text string, ms uint64, d int64, term uint64) {
		at, keep := someTime(ms), min(time.Duration(d&math.MaxInt64), capabilities.MaxTTL)
		value := []byte(markValue(at, text, keep, term))
		expires, began, ok := parseMark(value)
		if late := expires.Sub(at.Add(keep)); !ok || began != term || late < 0 || late > time.Millisecond {
			t.Errorf("%q was parsed as %v, %d, %t", value, expires, began, ok)
		}
		if overdue(value, term) {
			t.Errorf("%q is overdue although the leader has not changed", value)
		}
		if _, _, ok := parseMark([]byte(text)); !form.MatchString(text) && (ok || overdue([]byte(text), math.MaxUint64)) {
			t.Errorf("%q has passed for a mark with an end", text)
		}
	})
}

// A session deletes the keys that it takes for its own. No lock's name can make a key look like that
// of another lease, or put it into another queue.
func FuzzEntryKey(f *testing.F) {
	f.Add("job", "job/1", int64(0x7587890c5d1a7a02), int64(1))
	f.Add("a/0000000000000001-", "a", int64(2), int64(1))
	f.Add("0000000000000001-", "", int64(-1), int64(1))
	f.Fuzz(func(t *testing.T, name, otherName string, id, otherID int64) {
		l, lease := layout{"distlock/"}, clientv3.LeaseID(id)
		key := entry(l.dir(name), lease) + "3"
		if l.leaseOf(key) != lease || l.leaseOf(entry(l.dir(name), clientv3.LeaseID(otherID))) != clientv3.LeaseID(otherID) {
			t.Errorf("%q is not the key of lease %x alone", key, id)
		}
		if strings.HasPrefix(key, l.dir(otherName)) != (name == otherName) {
			t.Errorf("%q is not in the queue of %q alone", key, name)
		}
		for _, other := range []string{l.done(name), l.abort(lease, bucketOf(name)), l.version()} {
			if l.leaseOf(other) != clientv3.NoLease {
				t.Errorf("%q has passed for a contender", other)
			}
		}
	})
}

// Locks lists each held lock once, with its oldest contender, whatever other keys there are and
// wherever a page ends. Each line of text is a key in the directory of all locks. Its # stands for
// the numbers below copies. It has no lease if it ends with a question mark.
func FuzzListOfLocks(f *testing.F) {
	f.Add("job/7587890c5d1a7a02-3\njob/0\njob/README?\njob\njob-1/a\norders%2F42/a/b\n%2f/a\n/a\nfree/?", "", uint16(0))
	f.Add("a/#\nb#/x\nb1/?\nc/x", "", uint16(conn.PageSize+1))
	f.Add("a#/x\na\xff#\nb/x", "a", uint16(2500))
	var sorted []*mvccpb.KeyValue
	b := offline(f, func(_ context.Context, _ string, req, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		readRange(sorted, req.(*pb.RangeRequest), reply.(*pb.RangeResponse))
		return nil
	})
	f.Fuzz(func(t *testing.T, text, prefix string, copies uint16) {
		stored := map[string]*mvccpb.KeyValue{}
		want := map[string]driver.Info{}
		for line := range strings.SplitSeq(text, "\n") {
			for i := 0; len(stored) < 6*conn.PageSize && (i == 0 || i < int(copies) && strings.Contains(line, "#")); i++ {
				key := strings.Replace(line, "#", fmt.Sprint(i), 1)
				if stored[key] != nil {
					continue
				}
				kv := &mvccpb.KeyValue{Key: []byte(b.locks() + key), CreateRevision: int64(len(stored) + 1)}
				if stored[key] = kv; strings.HasSuffix(key, "?") {
					continue
				}
				kv.Lease = 1
				element, _, inQueue := strings.Cut(key, "/")
				if name, ok := pathname.Name(element); ok && inQueue && strings.HasPrefix(name, prefix) {
					info, held := want[name]
					if want[name] = (driver.Info{Number: info.Number, Waiters: info.Waiters + 1}); !held {
						want[name] = driver.Info{Number: uint64(kv.CreateRevision)}
					}
				}
			}
		}
		sorted = slices.SortedFunc(maps.Values(stored), func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
		for name, got := range backendtest.WantList(t, b.Locks(prefix), slices.Collect(maps.Keys(want))...) {
			if got.Info != want[name] {
				t.Errorf("%q: %+v, want %+v", name, got.Info, want[name])
			}
		}
	})
}

// readRange answers req from keys that are sorted.
func readRange(sorted []*mvccpb.KeyValue, req *pb.RangeRequest, r *pb.RangeResponse) {
	index := func(key []byte) int {
		i, _ := slices.BinarySearchFunc(sorted, key, func(kv *mvccpb.KeyValue, key []byte) int { return bytes.Compare(kv.Key, key) })
		return i
	}
	kvs := slices.Clone(sorted[index(req.Key):index(req.RangeEnd)])
	if req.SortTarget == pb.RangeRequest_CREATE {
		slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	}
	r.Header, r.Count = &pb.ResponseHeader{Revision: 1}, int64(len(kvs))
	r.Kvs = kvs[:min(len(kvs), int(cmp.Or(req.Limit, math.MaxInt32)))]
}

// A call succeeds only if the reply to its first request says so. Later requests fail.
func FuzzReply(f *testing.F) {
	const leaseID, key = 7, "distlock/lock/job/0000000000000007-0"
	header := &pb.ResponseHeader{Revision: 9}
	keys := func(kvs ...*mvccpb.KeyValue) *pb.RangeResponse {
		return &pb.RangeResponse{Header: header, Kvs: kvs, Count: int64(len(kvs))}
	}
	read := func(kvs ...*mvccpb.KeyValue) *pb.ResponseOp {
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: keys(kvs...)}}
	}
	put := &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{Header: header}}}
	deleted := &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: &pb.DeleteRangeResponse{Header: header, Deleted: 1}}}
	own := &mvccpb.KeyValue{Key: []byte(key), CreateRevision: 9, Lease: leaseID}
	rival := &mvccpb.KeyValue{Key: []byte("distlock/lock/job/rival"), CreateRevision: 5, Lease: 8, Value: []byte("host 7")}
	codec := encoding.GetCodecV2("proto")
	var seeds []mem.BufferSlice
	add := func(data mem.BufferSlice, _ error) { seeds = append(seeds, data) }
	add(nil, nil)
	add(codec.Marshal(keys(rival, own)))
	add(codec.Marshal(&pb.LeaseGrantResponse{Header: header, ID: leaseID, TTL: 30}))
	for _, results := range [][]*pb.ResponseOp{
		nil, {put}, {deleted}, {put, read()}, {put, read(own)}, {put, read(own, rival)}, {put, read(rival)}, {read(own), read(own)},
		{read(own), read(rival)}, {read(), read(), read(rival)}, {read(own), read(), read(own)},
		{read(&mvccpb.KeyValue{Key: []byte("distlock/done/job"), CreateRevision: 5})},
	} {
		add(codec.Marshal(&pb.TxnResponse{Header: header, Responses: results}))
		add(codec.Marshal(&pb.TxnResponse{Header: header, Responses: results, Succeeded: true}))
	}
	for _, seed := range seeds {
		f.Add(seed.Materialize())
	}

	replies := make(chan mem.BufferSlice, 1)
	b := offline(f, func(_ context.Context, _ string, _, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		select {
		case data := <-replies:
			return codec.Unmarshal(data, reply)
		default:
			return errLost
		}
	})
	f.Fuzz(func(t *testing.T, data []byte) {
		reply, ctx := mem.BufferSlice{mem.SliceBuffer(data)}, t.Context()
		txn, queue, grant := new(pb.TxnResponse), new(pb.RangeResponse), new(pb.LeaseGrantResponse)
		_, _, _ = codec.Unmarshal(reply, txn), codec.Unmarshal(reply, queue), codec.Unmarshal(reply, grant)
		result := func(i int) *pb.ResponseOp { return append(txn.Responses, nil, nil, nil)[i] }
		found := func(i int) []*mvccpb.KeyValue { return result(i).GetResponseRange().GetKvs() }
		onlyOwn := func(i int, revision uint64) bool {
			return len(found(i)) == 1 && string(found(i)[0].Key) == key && uint64(found(i)[0].CreateRevision) == revision
		}
		wasPut := func(number uint64) bool {
			return txn.Succeeded && result(0).GetResponsePut() != nil && int64(number) > 0 && int64(number) == txn.Header.Revision
		}
		for claim, isJustified := range map[string]func(*lock) bool{
			"Acquire has the lock, or finds it held": func(l *lock) bool {
				number, err := l.Acquire(ctx)
				return err == nil && wasPut(number) || errors.Is(err, driver.ErrHeld) && !txn.Succeeded && len(found(2)) == 1 || failed(err)
			},
			"Enqueue has the lock": func(l *lock) bool {
				number, granted, _ := l.Enqueue(ctx)
				return !granted || wasPut(number) && onlyOwn(1, number)
			},
			"a waiter is the first": func(l *lock) bool {
				l.begin()
				l.revision, l.predecessor = own.CreateRevision, rival
				return l.findPredecessor(ctx, 0) != nil || l.predecessor != nil || txn.Succeeded && onlyOwn(0, 9) && onlyOwn(1, 9)
			},
			"Release has deleted the key": func(l *lock) bool {
				l.begin()
				return l.Release(ctx) != nil || txn.Succeeded && result(0).GetResponseDeleteRange().GetDeleted() != 0
			},
			"the job is done": func(l *lock) bool {
				done, _ := l.Marked(ctx)
				return !done || len(found(0)) == 1 && string(found(0)[0].Key) == b.done("job")
			},
			"Inspect finds the lock free, or has its holder": func(*lock) bool {
				info, err := b.Inspect(ctx, "job")
				holds := func(kv *mvccpb.KeyValue) bool {
					return kv.Lease != 0 && kv.CreateRevision > 0 && uint64(kv.CreateRevision) == info.Number && strings.HasPrefix(string(kv.Key), b.dir("job"))
				}
				return failed(err) || queue.GetHeader().GetRevision() > 0 && queue.Count == int64(len(queue.Kvs)) &&
					(slices.ContainsFunc(queue.Kvs, holds) || info == driver.Info{} && len(contenders(queue.Kvs)) == 0)
			},
			"a lease is granted": func(*lock) bool {
				got, err := b.conn.Grant(ctx, 30*time.Second)
				return failed(err) || got.ID != 0 && int64(got.ID) == grant.ID && got.TTL >= 30*time.Second && int64(got.TTL/time.Second) == grant.TTL
			},
		} {
			replies <- reply
			s := &session{b: b}
			s.lease.Store(&lease{id: leaseID})
			if !isJustified(b.NewLock(driver.Request{Name: "job", Session: s}).(*lock)) {
				t.Errorf("the reply does not show that %s", claim)
			}
		}
	})
}

// failed reports whether err is a short error that says nothing about the lock.
func failed(err error) bool {
	return err != nil && !errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrNotHeld) && len(err.Error()) < 500
}

// offline returns a driver that never connects. answer gets its requests.
func offline(t testing.TB, answer grpc.UnaryClientInterceptor) *backend {
	t.Helper()
	return newDriver(t, []string{"127.0.0.1:1"}, "distlock/", func(cfg *clientv3.Config) {
		cfg.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return nil, errLost })}
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(answer))
	}).backend
}
