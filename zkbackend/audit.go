package zkbackend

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

	tools "example.com/distlock/internal/lib/admin" // the tests have a function called admin
)

var _ tools.Auditor = (*backend)(nil)

// A member is what one server tells an audit.
type member struct {
	address
	granted    time.Duration     // the session timeout
	foreign    bool              // it does not know the session that the audit has opened first
	srvr, conf map[string]string // the replies to these commands; empty if they are off
}

// Audit implements admin.Auditor.
func (b *backend) Audit(ctx context.Context, ttl time.Duration) []tools.Finding {
	opening, cancel := context.WithTimeout(ctx, tools.AnswerTimeout)
	defer cancel()
	addrs := b.lookUp(opening, b.headStart(ttl))
	first, _, err := b.openSession(opening, ttl)
	if err != nil {
		return []tools.Finding{tools.Failure.Unusable("servers", strings.Join(b.servers, ", "), err)}
	}
	defer first.end(errEnded)
	members, errs := tools.AskAll(ctx, addrs, func(ctx context.Context, addr address) (*member, error) {
		return b.examine(ctx, addr, ttl, first.id)
	})

	var up []*member
	var down []tools.Finding
	for i, addr := range addrs {
		switch {
		case otherFamily(addr, members):
		case errs[i] != nil:
			down = append(down, tools.Warning.Unusable("servers", addr.String(), errs[i]))
		default:
			up = append(up, members[i])
		}
	}
	return slices.Concat(
		tools.Merge(up, func(m *member) []tools.Finding { return append([]tools.Finding{m.version()}, m.hiddenNodes()...) }),
		auditEnsemble(up, len(down)), down,
		tools.Merge(up, func(m *member) []tools.Finding { return m.settings(ttl) }),
		auditSameTimeouts(up),
	)
}

// otherFamily reports whether the name of addr has first answered in the other version of IP. A name
// with both, such as localhost, has each server twice, and the servers may listen on only one.
func otherFamily(addr address, members []*member) bool {
	isIPv6 := func(a address) bool { return strings.HasPrefix(a.hostPort, "[") }
	i := slices.IndexFunc(members, func(m *member) bool { return m != nil && m.host == addr.host })
	return i >= 0 && isIPv6(members[i].address) != isIPv6(addr)
}

// examine opens a session at one server. That needs no four-letter word, and proves that the server
// has a quorum. known is a session that must exist in its ensemble.
func (b *backend) examine(ctx context.Context, addr address, ttl time.Duration, known int64) (*member, error) {
	o := b.opts
	o.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return b.opts.Dial(ctx, network, addr.hostPort)
	}
	_, port, _ := net.SplitHostPort(addr.hostPort)
	only := makeBackend([]string{net.JoinHostPort(addr.host, port)}, o)
	defer only.Close(ctx)
	only.slowDown(tools.AnswerTimeout / 2) // there is no other server to turn to
	s, _, err := only.openSession(ctx, ttl)
	if err != nil {
		return nil, err
	}
	m := &member{address: addr, granted: s.ttl}
	err = s.do(ctx, func(c *connection) error {
		_, _, err := c.get(b.layout.heartbeat(known))
		return err
	})
	if m.foreign = errors.Is(err, zk.ErrNoNode); err != nil && !m.foreign {
		return nil, err
	}
	m.srvr, m.conf = b.command(ctx, addr, "srvr", ": "), b.command(ctx, addr, "conf", "=")
	return m, nil
}

// command sends a four-letter word, and returns the fields of the reply. It returns none after an
// error or a refusal.
func (b *backend) command(ctx context.Context, addr address, word, separator string) map[string]string {
	tcp, err := b.open(ctx, addr)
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

func (m *member) version() tools.Finding {
	version, _, _ := strings.Cut(m.srvr["Zookeeper version"], "-")
	if version == "" {
		return tools.Unknown.Finding("version", "the server does not answer srvr").WithFix("add srvr to 4lw.commands.whitelist, or run `zkServer.sh version`")
	}
	mode := "in an ensemble"
	if m.srvr["Mode"] == "standalone" {
		mode = "standalone"
	}
	return tools.OK.Finding("version", "ZooKeeper %.40s, %s", version, mode)
}

// hiddenNodes reports a version that can hide nodes; see hidden.go. That is no warning, since servers
// do not tell whether they have the setting that avoids it.
func (m *member) hiddenNodes() []tools.Finding {
	v := make([]int, 3)
	_, err := fmt.Sscanf(m.srvr["Zookeeper version"], "%d.%d.%d", &v[0], &v[1], &v[2])
	before := func(version ...int) bool { return slices.Compare(v, version) < 0 }
	if err == nil && (before(3, 8, 5) || !before(3, 9, 0) && before(3, 9, 4)) {
		return nil
	}
	return []tools.Finding{tools.Unknown.Finding("restart", "from 3.8.5 and 3.9.4 on, a restart can give a lock a second holder if the servers remove empty directories").
		WithFix("check that all servers run with `-Dznode.container.checkIntervalMs=2147483647`; docs/zookeeper.md#hidden-nodes has the price")}
}

// auditEnsemble compares the ensemble with the servers that have answered. down counts the others.
func auditEnsemble(up []*member, down int) []tools.Finding {
	const topic = "servers"
	switch {
	case len(up) == 0:
		return []tools.Finding{tools.Failure.Finding(topic, "none answers").WithFix("repair the ensemble")}
	case slices.ContainsFunc(up, func(m *member) bool { return m.foreign }):
		return []tools.Finding{tools.Failure.Finding(topic, "they do not form one ensemble, so a lock can have a holder on each").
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
		return []tools.Finding{tools.Unknown.Finding(topic, "%d of %d in the URL serve, but do not tell the size of their ensemble%s", len(up), listed, leader).
			WithFix("check that zoo.cfg has 3 or 5 servers, and the URL has all of them; " + allowConf)}
	}
	findings := []tools.Finding{tools.Majority(topic, "servers", voters)}
	findings[0].Text += leader
	if listed < voters {
		findings = append(findings, tools.Note.Finding(topic, "the URL has only %d of them, so clients cannot avoid one that fails or freezes", listed).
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

const allowConf = "or add conf to 4lw.commands.whitelist"

func (m *member) settings(ttl time.Duration) []tools.Finding {
	ms, _ := m.number("tickTime")
	tick := time.Duration(ms) * time.Millisecond // 0 if unknown
	findings := []tools.Finding{m.sessionTimeout(ttl, tick)}
	if m.voters() != 1 {
		findings = append(findings, m.frozenLeader(tick))
	}
	if m.srvr["Mode"] == "observer" {
		findings = append(findings, tools.Unknown.Finding("observer", "an observer is safe only if it follows the leader itself").
			WithFix("check that zoo.cfg has no observerMasterPort"))
	}
	return append(findings, m.connections())
}

func (m *member) sessionTimeout(ttl, tick time.Duration) tools.Finding {
	const topic = "session"
	switch {
	case m.granted < 2*tick:
		return tools.Warning.Finding(topic, "a timeout of %v is less than two ticks, so a session can expire before its holder's deadline", m.granted).
			WithFix("put `ttl=%v` in the URL, with a maxSessionTimeout that allows it", 2*tick)
	case m.granted < ttl.Truncate(time.Millisecond):
		return tools.Warning.Finding(topic, "the server grants a timeout of only %v, so locks are lost in shorter outages than the TTL suggests", m.granted).
			WithFix("set `maxSessionTimeout=%d` on all servers, or put `ttl=%v` in the URL", ttl.Milliseconds(), m.granted)
	case m.granted > ttl+time.Millisecond:
		return tools.Note.Finding(topic, "the server raises the timeout to %v, so the lock of a crashed holder lasts that long", m.granted)
	}
	return tools.OK.Finding(topic, "the server grants a timeout of %v", m.granted)
}

// electionTime is what docs/zookeeper.md allows for an election and for reconnecting.
const electionTime = 4 * time.Second

// frozenLeader judges whether locks outlast the syncLimit ticks for which followers wait for a leader.
func (m *member) frozenLeader(tick time.Duration) tools.Finding {
	const topic = "failover"
	longest := m.granted/2 - electionTime
	limit, known := m.number("syncLimit")
	wait := time.Duration(limit) * tick
	needed := 2 * (wait + electionTime)
	switch {
	case longest <= 0 && !known && m.srvr["Mode"] != "":
		return tools.Warning.Finding(topic, "a session of %v can end before a new leader is elected", m.granted).
			WithFix("put `ttl=30s` in the URL, with a maxSessionTimeout that allows it")
	case !known || tick == 0:
		return tools.Unknown.Finding(topic, "held locks outlast a frozen leader only if syncLimit × tickTime is at most %v", max(longest, 0)).
			WithFix("look in zoo.cfg, " + allowConf)
	case wait > longest:
		return tools.Warning.Finding(topic, "syncLimit × tickTime is %v, so held locks can expire before a frozen leader is replaced", wait).
			WithFix("put `ttl=%v` in the URL, with a maxSessionTimeout of at least %d; or lower syncLimit", needed, needed.Milliseconds())
	}
	return tools.OK.Finding(topic, "syncLimit × tickTime is %v, so held locks outlast a frozen leader%s", wait, tools.ForJobs(m.granted, needed))
}

func (m *member) connections() tools.Finding {
	const topic = "connections"
	switch limit, known := m.number("maxClientCnxns"); {
	case !known:
		return tools.Unknown.Finding(topic, "a Client needs up to 2, and by default each IP address may have 60").
			WithFix("look for maxClientCnxns in zoo.cfg, " + allowConf)
	case limit > 0:
		return tools.Note.Finding(topic, "a Client needs up to 2, and each IP address may have %d", limit).
			WithFix("raise maxClientCnxns if many Clients share an address, as behind NAT")
	}
	return tools.OK.Finding(topic, "no limit for each IP address")
}

func auditSameTimeouts(up []*member) []tools.Finding {
	if !slices.ContainsFunc(up, func(m *member) bool { return m.granted != up[0].granted }) {
		return nil
	}
	return []tools.Finding{tools.Warning.Finding("session", "the servers grant different timeouts, so a Client that changes its server can lose its locks").
		WithFix("give all servers the same minSessionTimeout and maxSessionTimeout")}
}
