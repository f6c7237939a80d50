package tools

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/admin"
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

// Check and the audit agree about a version, and compare its parts as numbers.
func FuzzVersion(f *testing.F) {
	f.Add("-rc.1", uint8(3), uint8(5), uint8(13))
	f.Add("3.5", uint8(3), uint8(5), uint8(12))
	f.Add("unknown", uint8(3), uint8(10), uint8(0))
	f.Add("3.4.0"+strings.Repeat("x", 5000), uint8(3), uint8(6), uint8(4))
	threeNumbers := regexp.MustCompile(`\d\.[^.]*\d\.[^.]*\d`)
	f.Fuzz(func(t *testing.T, text string, major, minor, patch uint8) {
		below := func(than ...uint8) bool { return bytes.Compare([]byte{major, minor, patch}, than) < 0 }
		want := admin.OK
		switch {
		case below(3, 5, 13):
			want = admin.Failure
		case below(3, 5, 23), !below(3, 6, 0) && below(3, 6, 5):
			want = admin.Warning
		}
		v := fmt.Sprintf("%d.%d.%d-%s", major, minor, patch, text)
		if got := auditVersion(v); got.Level != want || conn.Version(v).TooOld() != (want == admin.Failure) || tellsQuota(conn.Version(v)) == below(3, 6, 0) {
			t.Errorf("%q: %+v, want %s; too old: %t, tells its quota: %t", v, got, want, conn.Version(v).TooOld(), tellsQuota(conn.Version(v)))
		}
		got := auditVersion(text)
		if conn.Version(text).TooOld() != (got.Level == admin.Failure) || got.Level != admin.Unknown && !threeNumbers.MatchString(text) || len(got.Text) > 300 {
			t.Errorf("%q: %+v; too old: %t", text, got, conn.Version(text).TooOld())
		}
	})
}
