// Package tools has what only distlock check, the benchmark and conformance.RunURL need of etcd.
package tools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/admin"
)

// An endpoint is what one address of the client tells an audit. Depending on their version, servers
// tell some things only to root. Those fields are then nil.
type endpoint struct {
	addr    string
	header  *pb.ResponseHeader
	status  *pb.StatusResponse
	members *pb.MemberListResponse
	alarms  *pb.AlarmResponse
}

func (e *endpoint) String() string { return e.addr }

// Audit judges the cluster of cli and c. The user must be allowed to read key. Audit asks only the client's
// endpoints: the addresses that other members advertise may be out of reach, or lack TLS.
func Audit(ctx context.Context, cli *clientv3.Client, c *conn.Conn, key string) []admin.Finding {
	addrs := cli.Endpoints()
	endpoints, errs := admin.AskAll(ctx, addrs, func(ctx context.Context, addr string) (*endpoint, error) {
		return examine(ctx, cli, addr, key)
	})
	up := slices.DeleteFunc(endpoints, func(e *endpoint) bool { return e == nil })
	level := admin.Warning
	balanced := len(up) == 0 && len(addrs) == 1 && reachesLeader(ctx, c)
	if len(up) == 0 && !balanced {
		level = admin.Failure
	}
	var down []admin.Finding
	for i, err := range errs {
		if err != nil {
			down = append(down, level.Unusable("members", addrs[i], errors.New(status.Convert(err).Message())))
		}
	}
	if balanced {
		down[0].Fix = "another connection to it works, so check the members behind it, and then run the check again"
	}
	if len(up) == 0 {
		return down
	}
	if i := slices.IndexFunc(up, func(e *endpoint) bool { return e.header.ClusterId != up[0].header.ClusterId }); i >= 0 {
		return append(down, admin.Failure.Finding("members", "%v and %v belong to different clusters, so a lock can have a holder in each", up[0], up[i]).
			WithFix("list the members of one cluster"))
	}
	return slices.Concat(
		admin.Merge(up, func(e *endpoint) []admin.Finding { return []admin.Finding{auditVersion(e.status.GetVersion())} }),
		auditMembers(up, len(down)), down,
		[]admin.Finding{auditAlarms(up[0].alarms), auditSize(up), auditHistory(ctx, c, key, up[0].header.Revision)},
	)
}

// reachesLeader reports whether c finds a member that works, as it may behind a load balancer.
func reachesLeader(ctx context.Context, c *conn.Conn) bool {
	ctx, cancel := context.WithTimeout(ctx, admin.AnswerTimeout)
	defer cancel()
	_, err := c.Term(ctx)
	return err == nil
}

// examine asks one endpoint. It returns an error unless the member is part of a majority.
func examine(ctx context.Context, cli *clientv3.Client, addr, key string) (*endpoint, error) {
	cc, err := cli.Dial(addr)
	if err != nil {
		return nil, err
	}
	defer cc.Close()
	ctx = clientv3.WithRequireLeader(ctx)
	read := &pb.RangeRequest{Key: []byte(key)}
	r, err := pb.NewKVClient(cc).Range(ctx, read)
	if err != nil {
		return nil, err
	}
	if !conn.AnswersRange(read, r) {
		return nil, conn.ErrReply
	}
	e, maintenance := &endpoint{addr: addr, header: r.Header}, pb.NewMaintenanceClient(cc)
	if st, err := maintenance.Status(ctx, &pb.StatusRequest{}); err == nil && st.Version != "" {
		e.status = st
	}
	if list, err := pb.NewClusterClient(cc).MemberList(ctx, &pb.MemberListRequest{}); err == nil && len(list.Members) > 0 {
		e.members = list
	}
	if list, err := maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET}); err == nil && list.Header != nil {
		e.alarms = list
	}
	return e, nil
}

func auditVersion(version string) admin.Finding {
	const topic, fix = "version", "update to 3.5.23, 3.6.5 or later"
	switch v := conn.Version(version); {
	case !v.Known():
		return admin.Unknown.Finding(topic, "the server does not say; it should be 3.5.23, 3.6.5 or later").WithFix("as root, run `etcdctl endpoint status`")
	case v.TooOld():
		return admin.Failure.Finding(topic, "etcd %.40s may confirm leases that are gone", v).WithFix(fix)
	case v.Before(3, 5, 23), v.Before(3, 6, 5) && !v.Before(3, 6, 0):
		return admin.Warning.Finding(topic, "etcd %.40s may renew a lease that was just revoked, so that a holder learns of its loss late", v).WithFix(fix)
	}
	return admin.OK.Finding(topic, "etcd %.40s", version)
}

// auditMembers compares the cluster with the endpoints that have answered. down counts the others.
func auditMembers(up []*endpoint, down int) []admin.Finding {
	const topic = "members"
	if up[0].members == nil {
		return []admin.Finding{admin.Unknown.Finding(topic, "the server does not list them").
			WithFix("as root, check that `etcdctl member list` has 3 or 5, and the URL has all of them")}
	}
	voters, leader := 0, ""
	var missing []string
	for _, m := range up[0].members.Members {
		if m.IsLearner {
			continue
		}
		voters++
		if m.ID == up[0].status.GetLeader() {
			leader = m.Name
		}
		if !slices.ContainsFunc(up, func(e *endpoint) bool { return e.header.MemberId == m.ID }) {
			missing = append(missing, clientAddr(m))
		}
	}
	findings := []admin.Finding{admin.Majority(topic, "members", voters)}
	if voters > 1 && leader != "" {
		findings[0].Text += fmt.Sprintf("; the leader is %.40s", leader)
	}
	if len(missing) > down { // an endpoint that is down may be any of them
		findings = append(findings, admin.Note.Finding(topic, "not reached through the URL, and so not checked: %s", strings.Join(missing, ", ")).
			WithFix("list all members, unless one name stands for several"))
	}
	return findings
}

// clientAddr returns a member's address for clients, or else its ID.
func clientAddr(m *pb.Member) string {
	for _, text := range m.ClientURLs {
		if u, err := url.Parse(text); err == nil && u.Host != "" {
			return u.Host
		}
	}
	return fmt.Sprintf("%x", m.ID)
}

const shrink = "run `etcdctl compact` with the current revision, which drops the history of all keys, and `etcdctl defrag --cluster`, which blocks each member in turn"

func auditAlarms(list *pb.AlarmResponse) admin.Finding {
	const topic = "alarms"
	if list == nil {
		return admin.Unknown.Finding(topic, "the server does not list them").WithFix("as root, run `etcdctl alarm list`")
	}
	for _, a := range list.Alarms {
		switch a.Alarm {
		case pb.AlarmType_NONE:
		case pb.AlarmType_NOSPACE:
			return admin.Failure.Finding(topic, "NOSPACE: the database has reached its quota, so the cluster grants no locks, and an election ends those that are held").
				WithFix(shrink + "; then `etcdctl alarm disarm`")
		default:
			return admin.Failure.Finding(topic, "%v on member %x", a.Alarm, a.MemberID).WithFix("replace the member; then run `etcdctl alarm disarm`")
		}
	}
	return admin.OK.Finding(topic, "none")
}

const defaultQuota = 2 << 30

// auditSize judges the member that is closest to its quota, since its alarm would stop all.
func auditSize(up []*endpoint) admin.Finding {
	const topic, limit = "quota", 0.8
	var fullest *pb.StatusResponse
	for _, e := range up {
		if e.status != nil && (fullest == nil || usedShare(e.status) > usedShare(fullest)) {
			fullest = e.status
		}
	}
	if fullest == nil {
		return admin.Unknown.Finding(topic, "the server does not tell the size of its database").
			WithFix("as root, compare `etcdctl endpoint status` with --quota-backend-bytes, 2 GiB by default")
	}
	size, quota := mebibytes(fullest.DbSize), fullest.DbSizeQuota
	if tellsQuota(conn.Version(fullest.Version)) {
		quota = cmp.Or(quota, defaultQuota)
	}
	switch {
	case quota < 0:
		return admin.OK.Finding(topic, "the database has %s, and no quota", size)
	case quota == 0: // before 3.6
		return admin.Unknown.Finding(topic, "the database has %s, or %.0f %% of the default quota; the server does not tell its own", size, 100*usedShare(fullest)).
			WithFix("compare with --quota-backend-bytes")
	case usedShare(fullest) > limit:
		return admin.Warning.Finding(topic, "the database has %s of %s; at the quota, the cluster grants no locks", size, mebibytes(quota)).
			WithFix(shrink + "; or raise --quota-backend-bytes")
	}
	return admin.OK.Finding(topic, "the database has %s of %s", size, mebibytes(quota))
}

// tellsQuota reports whether a version has the quota in its status. 3.6.5 has 0 there for the default.
func tellsQuota(v conn.Version) bool { return v.Known() && !v.Before(3, 6, 0) }

func usedShare(st *pb.StatusResponse) float64 {
	if st.DbSizeQuota == 0 {
		return float64(st.DbSize) / defaultQuota
	}
	return float64(st.DbSize) / float64(st.DbSizeQuota)
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

// auditHistory finds out whether the first revision can still be read. No request tells the settings
// for compaction, or when the last one was.
func auditHistory(ctx context.Context, c *conn.Conn, key string, revision int64) admin.Finding {
	ctx, cancel := context.WithTimeout(ctx, admin.AnswerTimeout)
	defer cancel()
	_, err := c.Range(ctx, &pb.RangeRequest{Key: []byte(key), Revision: 1})
	compacted := errors.Is(err, rpctypes.ErrCompacted)
	if err != nil && !compacted {
		return admin.Unknown.Finding("compaction", "the first revision cannot be read: %v", err).WithFix(checkCompaction)
	}
	return auditCompaction(compacted, revision)
}

const checkCompaction = "check that all members run with `--auto-compaction-retention=1h`"

// longHistory is the number of revisions from which a history without a compaction is taken as a
// sign that none will come. A shorter one may belong to a cluster that is younger than its retention.
const longHistory = 100_000

func auditCompaction(compacted bool, revision int64) admin.Finding {
	const topic = "compaction"
	switch {
	case compacted:
		return admin.OK.Finding(topic, "the history has been compacted; etcd does not tell whether that repeats")
	case revision < longHistory:
		return admin.Unknown.Finding(topic, "none so far, at revision %d; by default there is none, and locks fill the quota", revision).WithFix(checkCompaction)
	}
	return admin.Warning.Finding(topic, "none in %d revisions, so each lock and release stays until the quota is full", revision).
		WithFix("run all members with `--auto-compaction-retention=1h`, which drops the older history of all keys; this warning ends with the first compaction")
}
