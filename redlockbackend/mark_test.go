package redlockbackend

import (
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// Three of five nodes have the mark, and one of them loses its data. While the other two
// answer, the job must not run again, even if they are slower than the nodes without the mark.
func TestMarkSurvivesLossOfANode(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	r.warmUp()
	l := r.mustAcquireOnAll(testbed.Name(t))
	if err := l.Mark(t.Context(), time.Minute); err != nil {
		t.Fatal(err)
	}
	name := l.req.Name
	for i := 2; i < 5; i++ {
		if err := r.raw[i].Del(t.Context(), r.layout.Done(name)).Err(); err != nil {
			t.Fatal(err)
		}
	}
	ps[0].Delay(100 * time.Millisecond)
	ps[1].Delay(100 * time.Millisecond)
	if done, err := l.Marked(t.Context()); !done || err != nil {
		t.Errorf("Marked: %v, %v", done, err)
	}
}

// Nodes that are a little slower than the majority get the mark, too, before the lock is released.
func TestMarkReachesSlowerNodes(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	r.warmUp()
	l := r.mustAcquireOnAll(testbed.Name(t))
	ps[0].Delay(100 * time.Millisecond)
	ps[1].Delay(100 * time.Millisecond)
	if err := l.Mark(t.Context(), time.Minute); err != nil {
		t.Fatal(err)
	}
	for i := range r.raw {
		if n, err := r.raw[i].Exists(t.Context(), r.layout.Done(l.req.Name)).Result(); n != 1 || err != nil {
			t.Errorf("node %d has no mark (%v)", i+1, err)
		}
	}
}

func TestNoMarkAfterRelease(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	l := r.mustAcquireOnAll(name)
	v := r.value(0, name)
	r.mustRelease(l)
	r.group.Wait()
	r.raw[0].Set(t.Context(), l.keys.lock, v.String(), ttl) // as if the release had not arrived yet
	if err := l.Mark(t.Context(), time.Minute); err == nil || r.raw[0].Exists(t.Context(), r.layout.Done(name)).Val() != 0 {
		t.Errorf("a former owner has marked the name (%v)", err)
	}
}

// Only one node still has the mark, and it refuses writes.
func TestMarkOfNodeThatRefusesWrites(t *testing.T) {
	t.Parallel()
	servers := testbed.RedisNodes(t, 3, testbed.Own())
	r, name := open(t, servers, testbed.Addrs(servers), nil), testbed.Name(t)
	l := r.mustAcquireOnAll(name)
	expect.NoError(t, l.Mark(t.Context(), time.Minute))
	r.group.Wait()
	expect.NoError(t, r.raw[0].ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	for _, node := range r.raw[1:] {
		expect.NoError(t, node.Del(t.Context(), r.layout.Done(name)).Err())
	}
	if done, err := l.Marked(t.Context()); !done || err != nil {
		t.Errorf("Marked: %v, %v", done, err)
	}
}

// The only node that answers may have missed the latest mark.
func TestMetadataOfMarkNeedsAMajority(t *testing.T) {
	r, ps := openProxied(t, 3, nil)
	r.warmUp()
	l := r.mustAcquireOnAll(testbed.Name(t))
	expect.NoError(t, l.Mark(t.Context(), time.Minute))
	ps[0].Close()
	ps[1].Close()
	if copies, err := l.MarkMetadata(t.Context()); err == nil {
		t.Errorf("got %q, want an error", copies)
	}
}
