package demo

import (
	"context"
	"database/sql"
	"fmt"

	"example.com/distlock/fence"
	"example.com/distlock/internal/harness/faultproxy"
)

// holders says how many processes acted as the holder at once. See attackLegend.
type holders string

const (
	one          holders = "one"
	two          holders = "TWO"
	twoNewTokens holders = "TWO*"
)

const (
	openingBalance = 100
	depositOfA     = 10
	depositOfB     = 50
)

// account is the second paragraph in the setting of each attack.
const account = `

	Processes A and B deposit 10 and 50 into an account that has 100: take the lock, read the balance,
	write the sum. The lock is a lease: it expires unless it is renewed, and distlock then gives the
	holder a loss signal. Each holder should get a larger fencing token, and sends it with each read and
	write. The database (SQLite) keeps the balance twice. The unfenced copy accepts every write. The
	other is behind a fence, which refuses a token if it has seen a larger one.`

// openAccount begins an attack.
func (s *stage) openAccount() {
	s.attack = true
	s.must(set(s.ctx, s.db, unfencedRow, openingBalance))
	s.must(set(s.ctx, s.db, fencedRow, openingBalance))
}

// beginDeposit lets the first holder take the lock and read the balance. The attack follows.
func (a *actor) beginDeposit() {
	a.lock()
	a.read()
}

// beginDepositOnThree is beginDeposit on Redlock with the smallest majority. Only node 3 then
// keeps others out.
func (a *actor) beginDepositOnThree() {
	each(a.links[3:], (*faultproxy.Proxy).Cut)
	a.s.fault("%s cannot reach nodes 4 and 5", a.name)
	a.beginDeposit()
	a.s.showKeys("A A A - -")
}

func (a *actor) read() { a.hasRead(a.call(request{Op: opRead})) }

func (a *actor) hasRead(r reply) {
	a.balance = a.succeeded(r).N
	a.tell(kindQuery, "reads the balance: %d", a.balance)
}

// write adds amount to the balance that the actor has read. The fence must accept that.
func (a *actor) write(amount int) {
	a.must(request{Op: opWrite, N: a.balance + amount})
	a.tell(kindQuery, "writes %d + %d = %d", a.balance, amount, a.balance+amount)
}

// deposit makes the deposit of the second holder.
func (a *actor) deposit() {
	a.read()
	a.write(depositOfB)
}

func (s *stage) expectBalances(unfenced, fenced int) {
	u, f := s.number(unfencedRow), s.number(fencedRow)
	s.expect(u == unfenced && f == fenced, "the balances are %d unfenced and %d fenced, not %d and %d", u, f, unfenced, fenced)
}

// breakIn ends an attack after which B gets the lock while A has no reason to doubt its own.
func (s *stage) breakIn(a, b *actor) {
	b.lock()
	a.check()
	b.deposit()
	s.lateWrite(a, b)
}

// lateWrite ends an attack after which A writes, although B has the lock and has made its deposit.
func (s *stage) lateWrite(a, b *actor) {
	b.must(request{Op: opCheck})
	a.setBlind(true)
	s.tell(kindHarm, "A and B", "are TWO HOLDERS: B has the lock, and A acts as if it had it, too")
	stale := a.balance + depositOfA
	a.tell(kindQuery, "writes %d + %d = %d", a.balance, depositOfA, stale)
	a.mustFail(request{Op: opWrite, N: stale}, fence.ErrStale)
	s.expectBalances(stale, openingBalance+depositOfB)
	why := "A's token is smaller than B's"
	s.holders = two
	if a.grant.Token >= b.grant.Token {
		why, s.holders = "A's generation is older than B's", twoNewTokens
	}
	s.tell(kindHarm, "database", "accepts it in the unfenced copy. Balance %d: B's deposit is LOST", stale)
	s.tell(kindRescue, "database", "REFUSES it at the fence: %s. Balance %d", why, openingBalance+depositOfB)
	a.setBlind(false)
	a.say("gets an error, and can repeat its deposit with a new lock")
}

// keptOut ends an attack that A's lock survives.
func (s *stage) keptOut(a, b *actor) {
	b.refused()
	a.must(request{Op: opCheck})
	a.write(depositOfA)
	a.unlock()
	b.lock()
	s.soleHolder(b, openingBalance+depositOfA)
}

// toldFirst ends an attack after which B has the lock. A must have known of its loss before.
func (s *stage) toldFirst(a, b *actor) string {
	lead := b.grant.End.Sub(a.lost())
	s.expect(lead > 0, "A got the loss signal %s after B got the lock", short(-lead))
	s.soleHolder(b, openingBalance)
	return fmt.Sprintf("A got the loss signal %s before B got the lock, and did not write.", short(lead))
}

// soleHolder ends an attack after which B is the only holder, and finds this balance.
func (s *stage) soleHolder(b *actor, balance int) {
	b.deposit()
	s.expectBalances(balance+depositOfB, balance+depositOfB)
	s.holders = one
}

func (p *process) fenced(ctx context.Context, fn func(*sql.Tx) error) error {
	return p.db.fenced(ctx, fence.SQL{Generation: p.Generation}, p.lock().Token(), fn)
}

func (p *process) readBalance(ctx context.Context) (n int, err error) {
	err = p.fenced(ctx, func(tx *sql.Tx) error {
		n, err = get(ctx, tx, fencedRow)
		return err
	})
	return n, err
}

func (p *process) writeBalance(ctx context.Context, n int) error {
	if err := set(ctx, p.db, unfencedRow, n); err != nil {
		return err
	}
	return p.fenced(ctx, func(tx *sql.Tx) error { return set(ctx, tx, fencedRow, n) })
}
