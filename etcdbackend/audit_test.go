package etcdbackend

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"example.com/distlock/internal/lib/admin"
)

func TestAuditLevels(t *testing.T) {
	t.Parallel()
	size := func(size, quota int64) *endpoint {
		return &endpoint{status: &pb.StatusResponse{DbSize: size, DbSizeQuota: quota}}
	}
	defaultOf := func(version string) []*endpoint {
		return []*endpoint{{status: &pb.StatusResponse{Version: version, DbSize: 1700 << 20}}}
	}
	notRoot := []*endpoint{{}}
	for level, findings := range map[admin.Level][]admin.Finding{
		admin.OK: {
			auditVersion("3.5.23"), auditVersion("3.6.5"), auditVersion("3.7.0"), auditCompaction(true, longHistory),
			auditSize([]*endpoint{size(80, 100)}), auditSize([]*endpoint{size(80, -1)}),
		},
		admin.Unknown: {
			auditVersion(""), auditCompaction(false, longHistory-1), auditAlarms(nil), auditMembers(notRoot, 0)[0],
			auditSize(notRoot), auditSize([]*endpoint{size(80, 0)}), auditSize(defaultOf("3.5.23")),
		},
		admin.Warning: {
			auditVersion("3.5.22"), auditVersion("3.6.4"), auditCompaction(false, longHistory),
			auditSize([]*endpoint{size(90, 1000), {}, size(81, 100)}), auditSize(defaultOf("3.6.5")),
		},
		admin.Failure: {
			auditVersion("3.5.12"), auditAlarms(&pb.AlarmResponse{Alarms: []*pb.AlarmMember{{Alarm: pb.AlarmType_CORRUPT}}}),
		},
	} {
		for _, f := range findings {
			if f.Level != level || level != admin.OK && f.Fix == "" {
				t.Errorf("%+v, want the level %s", f, level)
			}
		}
	}
}
