// Package tools audits an ensemble and wipes a scope. Only the command, the benchmark and
// conformance.RunURL need that.
package tools

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/admin"
	"example.com/distlock/zkbackend/internal/conn"
)

// An Auditor judges whether an ensemble suits locks with a TTL.
type Auditor struct {
	Ensemble   *conn.Ensemble
	TTL        time.Duration
	NewSession func(*conn.Ensemble) *conn.Session // as for locks; not open yet
	NodeOf     func(session int64) string         // the path of a node that each such session has
}

// A member is what one server tells an audit.
type member struct {
	conn.Address
	granted    time.Duration     // the session timeout
	foreign    bool              // it does not know the session that the audit has opened first
	srvr, conf map[string]string // the replies to these commands; empty if they are off
}

// Audit asks each server.
func (a Auditor) Audit(ctx context.Context) []admin.Finding {
	opening, cancel := context.WithTimeout(ctx, admin.AnswerTimeout)
	defer cancel()
	addrs := a.Ensemble.LookUp(opening, a.TTL)
	first := a.NewSession(a.Ensemble)
	if err := first.Open(opening); err != nil {
		return []admin.Finding{admin.Failure.Unusable("servers", strings.Join(a.Ensemble.Servers, ", "), err)}
	}
	defer first.Stop(conn.ErrEnded)
	members, errs := admin.AskAll(ctx, addrs, func(ctx context.Context, addr conn.Address) (*member, error) {
		return a.examine(ctx, addr, a.NodeOf(first.ID()))
	})

	var up []*member
	var down []admin.Finding
	for i, addr := range addrs {
		switch {
		case otherFamily(addr, members):
		case errs[i] != nil:
			down = append(down, admin.Warning.Unusable("servers", addr.String(), errs[i]))
		default:
			up = append(up, members[i])
		}
	}
	return slices.Concat(
		admin.Merge(up, func(m *member) []admin.Finding { return []admin.Finding{m.version()} }),
		auditEnsemble(up, len(down)), down,
		admin.Merge(up, func(m *member) []admin.Finding { return m.settings(a.TTL) }),
		auditSameTimeouts(up), []admin.Finding{auditPurging(up)},
	)
}

// otherFamily reports whether the name of addr has first answered in the other version of IP. A name
// with both, such as localhost, has each server twice, and the servers may listen on only one.
func otherFamily(addr conn.Address, members []*member) bool {
	isIPv6 := func(a conn.Address) bool { return strings.HasPrefix(a.HostPort, "[") }
	i := slices.IndexFunc(members, func(m *member) bool { return m != nil && m.Host == addr.Host })
	return i >= 0 && isIPv6(members[i].Address) != isIPv6(addr)
}

// examine opens a session at one server. That needs no four-letter word, and proves that the server
// has a quorum. known is a node that must exist in its ensemble.
func (a Auditor) examine(ctx context.Context, addr conn.Address, known string) (*member, error) {
	_, port, _ := net.SplitHostPort(addr.HostPort)
	config := a.Ensemble.Config
	config.Servers, config.Resolver = []string{net.JoinHostPort(addr.Host, port)}, nil
	config.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return a.Ensemble.Dial(ctx, network, addr.HostPort)
	}
	only := conn.NewEnsemble(config)
	defer only.Close()
	only.ExpectLatency(admin.AnswerTimeout / 2) // there is no other server to turn to
	s := a.NewSession(only)
	if err := s.Open(ctx); err != nil {
		return nil, err
	}
	m := &member{Address: addr, granted: s.Expiry().TTL}
	err := s.Do(ctx, func(c *conn.Conn) error {
		_, _, err := c.Get(known)
		return err
	})
	if m.foreign = errors.Is(err, zk.ErrNoNode); err != nil && !m.foreign {
		return nil, err
	}
	m.srvr, m.conf = a.command(ctx, addr, "srvr", ": "), a.command(ctx, addr, "conf", "=")
	return m, nil
}

// command sends a four-letter word, and returns the fields of the reply. It returns none after an
// error or a refusal.
func (a Auditor) command(ctx context.Context, addr conn.Address, word, separator string) map[string]string {
	tcp, err := a.Ensemble.DialAddress(ctx, addr)
	if err != nil {
		return nil
	}
	defer tcp.Close()
	defer context.AfterFunc(ctx, func() { tcp.Close() })()
	if _, err := io.WriteString(tcp, word); err != nil {
		return nil
	}
	reply, _ := io.ReadAll(io.LimitReader(tcp, 64<<10)) // the server may reset the connection after its reply
	fields := map[string]string{}
	for line := range strings.Lines(string(reply)) {
		if name, value, ok := strings.Cut(line, separator); ok && strings.HasSuffix(line, "\n") {
			fields[name] = strings.TrimSpace(value)
		}
	}
	return fields
}

func (m *member) version() admin.Finding {
	version, _, _ := strings.Cut(m.srvr["Zookeeper version"], "-")
	if version == "" {
		return admin.Unknown.Finding("version", "the server does not answer srvr").WithFix("add srvr to 4lw.commands.whitelist, or run `zkServer.sh version`")
	}
	mode := "in an ensemble"
	if m.srvr["Mode"] == "standalone" {
		mode = "standalone"
	}
	return admin.OK.Finding("version", "ZooKeeper %.40s, %s", version, mode)
}

// auditEnsemble compares the ensemble with the servers that have answered. down counts the others.
func auditEnsemble(up []*member, down int) []admin.Finding {
	const topic = "servers"
	switch {
	case len(up) == 0:
		return []admin.Finding{admin.Failure.Finding(topic, "none answers").WithFix("repair the ensemble")}
	case slices.ContainsFunc(up, func(m *member) bool { return m.foreign }):
		return []admin.Finding{admin.Failure.Finding(topic, "they do not form one ensemble, so a lock can have a holder on each").
			WithFix("list the servers of one ensemble")}
	}
	var voters int
	var leader string
	for _, m := range up {
		if voters = max(voters, m.voters()); m.srvr["Mode"] == "leader" {
			leader = "; the leader is " + m.String()
		}
	}
	listed := len(up) + down
	if voters == 0 {
		return []admin.Finding{admin.Unknown.Finding(topic, "%d of %d in the URL serve, but do not tell the size of their ensemble%s", len(up), listed, leader).
			WithFix("check that zoo.cfg has 3 or 5 servers, and the URL has all of them; " + allowConf)}
	}
	findings := []admin.Finding{admin.Majority(topic, "servers", voters)}
	findings[0].Text += leader
	if listed < voters {
		findings = append(findings, admin.Note.Finding(topic, "the URL has only %d of them, so clients cannot avoid one that fails or freezes", listed).
			WithFix("list all servers, and no load balancer"))
	}
	return findings
}

// voters returns the size of the server's ensemble without observers, or 0 if it does not say.
func (m *member) voters() (n int) {
	if m.srvr["Mode"] == "standalone" {
		return 1
	}
	for name, value := range m.conf {
		if strings.HasPrefix(name, "server.") && strings.Contains(value, ":participant") {
			n++
		}
	}
	return n
}

// number returns a setting from the reply to conf.
func (m *member) number(setting string) (n int, known bool) {
	u, err := strconv.ParseUint(m.conf[setting], 10, 20)
	return int(u), err == nil
}

const allowConf = "or add conf to 4lw.commands.whitelist, which shows the settings without a login"

func (m *member) settings(ttl time.Duration) []admin.Finding {
	ms, _ := m.number("tickTime")
	tick := time.Duration(ms) * time.Millisecond // 0 if unknown
	findings := []admin.Finding{m.sessionTimeout(ttl, tick)}
	if m.voters() != 1 {
		findings = append(findings, m.frozenLeader(tick))
	}
	if m.srvr["Mode"] == "observer" {
		findings = append(findings, admin.Unknown.Finding("observer", "an observer is safe only if it follows the leader itself").
			WithFix("check that zoo.cfg has no observerMasterPort"))
	}
	return append(findings, m.connections())
}

func (m *member) sessionTimeout(ttl, tick time.Duration) admin.Finding {
	const topic = "session"
	switch {
	case m.granted < 2*tick:
		return admin.Warning.Finding(topic, "a timeout of %v is less than two ticks, so a session can expire before its holder's deadline", m.granted).
			WithFix("put `ttl=%v` in the URL, with a maxSessionTimeout that allows it", 2*tick)
	case m.granted < ttl.Truncate(time.Millisecond):
		return admin.Warning.Finding(topic, "the server grants a timeout of only %v, so locks are lost in shorter outages than the TTL suggests", m.granted).
			WithFix("set `maxSessionTimeout=%d` on all servers, or put `ttl=%v` in the URL", ttl.Milliseconds(), m.granted)
	case m.granted > ttl+time.Millisecond:
		return admin.Note.Finding(topic, "the server raises the timeout to %v, so the lock of a crashed holder lasts that long", m.granted)
	}
	return admin.OK.Finding(topic, "the server grants a timeout of %v", m.granted)
}

// electionTime is what docs/deploying/zookeeper.md allows for an election and for reconnecting.
const electionTime = 4 * time.Second

// frozenLeader judges whether locks outlast the syncLimit ticks for which followers wait for a leader.
func (m *member) frozenLeader(tick time.Duration) admin.Finding {
	const topic = "failover"
	longest := m.granted/2 - m.granted/10 - electionTime // the tenth is the safety margin
	limit, known := m.number("syncLimit")
	wait := time.Duration(limit) * tick
	outage := wait + electionTime
	needed := admin.Seconds(outage * 5 / 2)
	switch {
	case longest <= 0 && !known && m.srvr["Mode"] != "":
		return admin.Warning.Finding(topic, "a session of %v can end before a new leader is elected", m.granted).
			WithFix("put `ttl=40s` in the URL, with a maxSessionTimeout that allows it")
	case !known || tick == 0:
		return admin.Unknown.Finding(topic, "held locks outlast a frozen leader only if syncLimit × tickTime is at most %v", max(longest, 0)).
			WithFix("look in zoo.cfg, " + allowConf)
	case wait > longest:
		return admin.Warning.Finding(topic, "syncLimit × tickTime is %v, so held locks can expire before a frozen leader is replaced", wait).
			WithFix("put `ttl=%v` in the URL, with a maxSessionTimeout of at least %d; or lower syncLimit", needed, needed.Milliseconds())
	}
	return admin.OK.Finding(topic, "syncLimit × tickTime is %v, so held locks outlast a frozen leader%s", wait, admin.ForJobs(m.granted, 6*outage))
}

func (m *member) connections() admin.Finding {
	const topic = "connections"
	switch limit, known := m.number("maxClientCnxns"); {
	case !known:
		return admin.Unknown.Finding(topic, "a Client usually needs up to 2, and by default each IP address may have 60").
			WithFix("look for maxClientCnxns in zoo.cfg, " + allowConf)
	case limit > 0:
		return admin.Note.Finding(topic, "a Client usually needs up to 2, and each IP address may have %d", limit).
			WithFix("raise maxClientCnxns if many Clients share an address, as behind NAT")
	}
	return admin.OK.Finding(topic, "no limit for each IP address")
}

func auditSameTimeouts(up []*member) []admin.Finding {
	if !slices.ContainsFunc(up, func(m *member) bool { return m.granted != up[0].granted }) {
		return nil
	}
	return []admin.Finding{admin.Warning.Finding("session", "the servers grant different timeouts, so a Client that changes its server can lose its locks").
		WithFix("give all servers the same minSessionTimeout and maxSessionTimeout")}
}

// auditPurging cannot judge: no four-letter word tells the autopurge settings, and a cron job may purge instead. conf and
// dirs tell only the sizes of the directories, which may also be large on a busy server that purges.
func auditPurging(up []*member) admin.Finding {
	var largest uint64
	for _, m := range up {
		for _, dir := range []string{"dataDirSize", "dataLogSize"} { // often the same directory
			if size, err := strconv.ParseUint(m.conf[dir], 10, 64); err == nil {
				largest = max(largest, size)
			}
		}
	}
	f := admin.Unknown.Finding("disk", "ZooKeeper does not tell whether it purges old logs; by default it never does, and locks fill its disk")
	if largest >= 1e6 {
		f.Text += fmt.Sprintf("; the largest data directory has %d MB", largest/1e6)
	}
	return f.WithFix("check that each zoo.cfg has `autopurge.purgeInterval=1`; see docs/deploying/zookeeper.md#purging-old-logs")
}
