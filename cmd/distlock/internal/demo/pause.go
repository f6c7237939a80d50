package demo

import (
	"context"
	"database/sql"

	"github.com/ncruces/go-sqlite3"

	"example.com/distlock/internal/harness/faultproxy"
)

var pause = story{
	name:     "pause",
	question: "What if the holder freezes for longer than its lease?",
	setting: `A frozen process cannot renew its lease, which lasts 3 s here. This is the first attack in
		Martin Kleppmann's critique of Redlock. antirez, who designed Redlock, answered that other lock
		servers, such as ZooKeeper, have the same problem.` + account,
	scenes: []scene{
		{title: "The holder freezes before its write", on: everyBackend, holders: two, play: func(s *stage) string {
			a, b := s.actor("A", role{TTL: shortTTL}), s.actor("B", role{TTL: shortTTL})
			a.beginDeposit()
			sleepThrough(s, a, b)
			return "No check can help if the pause comes after it. Only the fence saved B's deposit."
		}},
		{title: "A client freezes while it acquires", on: onlyRedlock, holders: one, play: freezeInAcquire},
		{title: "The holder freezes after its write", on: onlyRedis, play: payTwice},
	},
	answer: "On every backend a frozen holder can write after its lock is gone, so the database must protect itself: " +
		"with a fence against late writes, and a unique index against repeated ones.",
}

// sleepThrough freezes A between its last check and its write, until B has made its deposit.
func sleepThrough(s *stage, a, b *actor) {
	a.check()
	a.setBlind(true)
	a.freeze()
	b.waitOut(a)
	b.deposit()
	a.thaw()
	a.lost()
	a.say("does not look at the signal: A checked before it froze, and its next step is the write")
	s.lateWrite(a, b)
}

func freezeInAcquire(s *stage) string {
	a, b := s.actor("A", role{TTL: shortTTL, Cuttable: true}), s.actor("B", role{TTL: shortTTL})
	each(a.links, (*faultproxy.Proxy).CutReplies)
	a.beginWaiting("asks all nodes for the lock")
	a.begin(request{Op: opTry})
	s.showKeys("A A A A A")
	a.freeze()
	each(a.links, (*faultproxy.Proxy).Heal)
	s.say("network", "delivers the five grants to the frozen A")
	b.wait()
	a.thaw()
	r := a.finish()
	s.expect(r.Err != "", "A got a lock that had expired")
	s.expect(r.End.After(b.grant.End), "A gave up before it froze: %s", r.Err)
	a.believe(idle, reply{})
	a.say("finds that %s have passed since it asked: TryLock fails", short(r.took()))
	s.soleHolder(b, openingBalance)
	return "A did not trust the old grants. An attempt must end within a time limit below the TTL, so a pause during it does no harm."
}

func payTwice(s *stage) string {
	s.attack = true
	s.note("Here the job is to pay invoice 42 once. The table of payments has a fence and a unique index.")
	a, b := s.actor("A", role{TTL: shortTTL}), s.actor("B", role{TTL: shortTTL})
	a.lock()
	a.must(request{Op: opPay, N: 42})
	a.tell(kindQuery, "pays invoice 42, but has not reported the job as done yet")
	a.freeze()
	b.waitOut(a)
	b.tell(kindQuery, "takes over the job, and pays invoice 42")
	b.mustFail(request{Op: opPay, N: 42}, sqlite3.CONSTRAINT_UNIQUE)
	s.say("database", "lets it pass the fence, since B's token is the largest")
	s.tell(kindRescue, "database", "REFUSES a second payment of invoice 42 at the unique index, and undoes all of B's transaction")
	return "The job ran twice. Each wrote while it had the lock, so neither lock nor fence could object. Only the unique index did."
}

func (p *process) pay(ctx context.Context, invoice int) error {
	return p.fenced(ctx, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO payments VALUES (?)`, invoice)
		return err
	})
}
