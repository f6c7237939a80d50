package redisnode

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
)

// scanCount is about how many keys the server looks at for one SCAN.
const scanCount = 1000

// A Scan finds the keys of a Selection on one server, or on one primary of a Cluster after the other.
//
// SCAN finds every key that stays on the server, but only if one process answers all calls. Neither
// a new process nor a slot that has left makes it fail. So a Scan checks both itself. SCAN also works on a
// primary that has been replaced, so a Scan deletes a key that does not exist, to see that the server takes writes.
type Scan struct {
	guard   *Guard
	pattern string
	shards  []*shard // those that are not finished; nil before the first page
}

// A shard is a primary and the state of its SCAN.
type shard struct {
	c       redis.UniversalClient
	buckets []int  // in a Cluster, those that the primary must have
	cursor  string // of the next call
	runID   string // of the process that has returned the cursor

	copies map[string]string // once the SCAN has ended: the cursor of each hash of copies that is not finished
}

const firstCursor = "0" // also the cursor that ends a SCAN

var errNewServer = errors.New("the server was restarted or replaced during the list; list again")

// Scan returns a Scan on the server of g. It sends no request.
func (s *Selection) Scan(g *Guard) *Scan { return &Scan{guard: g, pattern: s.pattern()} }

// Next returns some keys for Selection.Names, and whether more may follow.
func (s *Scan) Next(ctx context.Context) (keys []string, more bool, err error) {
	if s.shards == nil {
		if s.shards, err = s.findShards(ctx); err != nil {
			return nil, false, err
		}
	}
	sh := s.shards[0]
	if sh.copies != nil {
		keys, err = s.scanCopies(ctx, sh)
	} else {
		keys, err = s.scanKeys(ctx, sh)
	}
	if sh.copies != nil && len(sh.copies) == 0 {
		s.shards = s.shards[1:]
	}
	return keys, len(s.shards) > 0, err
}

func (s *Scan) scanKeys(ctx context.Context, sh *shard) (keys []string, err error) {
	if sh.cursor == firstCursor {
		err = s.checkBuckets(ctx, sh)
	}
	if err == nil {
		keys, err = s.scan(ctx, sh)
	}
	if err == nil && sh.cursor == firstCursor {
		sh.copies, err = make(map[string]string), s.checkBuckets(ctx, sh)
		for _, hash := range s.guard.hashes(sh.buckets) {
			sh.copies[hash] = firstCursor
		}
	}
	return keys, err
}

// scanCopies finds the keys that were evicted. For a user who may not call HSCAN, it finds none.
func (s *Scan) scanCopies(ctx context.Context, sh *shard) (keys []string, _ error) {
	const hashesPerPage = 128
	p, cmds := sh.c.Pipeline(), make(map[string]*redis.Cmd)
	for hash, cursor := range sh.copies {
		if len(cmds) < hashesPerPage {
			cmds[hash] = p.Do(ctx, "HSCAN", hash, cursor, "MATCH", s.pattern, "COUNT", scanCount/min(len(sh.copies), hashesPerPage))
		}
	}
	redisconn.Exec(ctx, p)
	for hash, cmd := range cmds {
		pairs, cursor, err := parseScan(redisconn.ReplyTo(cmd))
		if redisconn.Refused(err) {
			clear(sh.copies)
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		for pair := range slices.Chunk(pairs, 2) {
			keys = append(keys, pair[0])
		}
		if sh.copies[hash] = cursor; cursor == firstCursor {
			delete(sh.copies, hash)
		}
	}
	return keys, nil
}

func (s *Scan) findShards(ctx context.Context) ([]*shard, error) {
	cluster, ok := s.guard.client.(redisconn.Cluster)
	if !ok {
		return []*shard{{c: s.guard.client, cursor: firstCursor}}, nil
	}
	if _, err := redisconn.Primaries(ctx, cluster); err != nil { // to reload the slots
		return nil, err
	}
	var shards []*shard
	of := make(map[*redis.Client]*shard)
	for b := range Buckets {
		primary, err := cluster.MasterForKey(ctx, s.guard.layout.History(b))
		if err != nil {
			return nil, err
		}
		if of[primary] == nil {
			of[primary] = &shard{c: primary, cursor: firstCursor}
			shards = append(shards, of[primary])
		}
		of[primary].buckets = append(of[primary].buckets, b)
	}
	return shards, nil
}

// checkBuckets deletes a key that does not exist, in each of the primary's buckets. The primary answers MOVED
// if the slot has left, and ASK while the slot is leaving, which CLUSTER SLOTS would not show.
func (s *Scan) checkBuckets(ctx context.Context, sh *shard) error {
	p := sh.c.Pipeline()
	cmds := make([]*redis.Cmd, len(sh.buckets))
	for i, b := range sh.buckets {
		cmds[i] = p.Do(ctx, "DEL", s.guard.layout.keyIn(b, "probe", ""))
	}
	redisconn.Exec(ctx, p)
	for _, cmd := range cmds {
		r := redisconn.ReplyTo(cmd)
		switch _, ok := r.Value.(int64); {
		case redis.HasErrorPrefix(r.Err, "MOVED"), redis.HasErrorPrefix(r.Err, "ASK"):
			return fmt.Errorf("a slot has moved or is moving (%w); list again", r.Err)
		case r.Err != nil:
			return r.Err
		case !ok:
			return redisconn.Unexpected(r.Value)
		}
	}
	return nil
}

// scan calls SCAN once. The checks share its pipeline, and so its connection.
func (s *Scan) scan(ctx context.Context, sh *shard) ([]string, error) {
	var scan, info, write *redis.Cmd
	redisconn.SkipClosed(sh.c, func() error {
		p := sh.c.Pipeline()
		scan, info = p.Do(ctx, "SCAN", sh.cursor, "MATCH", s.pattern, "COUNT", scanCount), p.Do(ctx, "INFO")
		if sh.buckets == nil { // otherwise checkBuckets writes
			write = p.Do(ctx, "DEL", s.guard.layout.Probe())
		}
		redisconn.Exec(ctx, p)
		return scan.Err()
	})
	keys, cursor, err := parseScan(redisconn.ReplyTo(scan))
	switch {
	case redisconn.Forbidden(err):
		return nil, redisconn.Permanentf("%w; lists need a user with the ACL rule +scan", err)
	case redisconn.Disabled(err):
		return nil, redisconn.Permanentf("%w; lists need SCAN, but the server or its provider has disabled it", err)
	case err != nil:
		return nil, err
	}
	runID, err := s.identify(ctx, sh, redisconn.ReplyTo(info))
	if err == nil && write != nil {
		_, err = redisconn.ReplyTo(write).Count()
	}
	if err != nil {
		return nil, err
	}
	if sh.cursor != firstCursor && runID != sh.runID {
		return nil, errNewServer
	}
	sh.cursor, sh.runID = cursor, runID
	return keys, nil
}

// identify returns the run_id in a primary's reply to INFO. It is empty if the server does not say.
func (s *Scan) identify(ctx context.Context, sh *shard, r redisconn.Reply) (string, error) {
	if redisconn.Refused(r.Err) {
		return "", nil
	}
	if r.Err != nil {
		return "", r.Err
	}
	text, _ := r.Value.(string)
	field, err := parsePrimaryInfo(ctx, sh.c, *s.guard.layout, text)
	return field["run_id"], err
}

// parseScan reads the reply to SCAN.
func parseScan(r redisconn.Reply) (keys []string, cursor string, err error) {
	if r.Err != nil {
		return nil, "", r.Err
	}
	fields, _ := r.Value.([]any)
	if len(fields) != 2 {
		return nil, "", redisconn.Unexpected(r.Value)
	}
	cursor, _ = fields[0].(string)
	found, ok := fields[1].([]any)
	for _, f := range found {
		key, isText := f.(string)
		keys, ok = append(keys, key), ok && isText
	}
	if cursor == "" || !ok {
		return nil, "", redisconn.Unexpected(r.Value)
	}
	return keys, cursor, nil
}
