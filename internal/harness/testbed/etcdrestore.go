package testbed

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// RestoreEtcd kills all members, replaces their data with a snapshot and starts them again. etcdutl
// is the path of that program. args are the arguments of its command "snapshot restore": the file,
// and flags such as --bump-revision. It needs [Process].
func (c *Cluster) RestoreEtcd(t testing.TB, etcdutl string, args ...string) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		return c.restart(ctx, func(ctx context.Context, s *Server) error {
			p, ok := s.inst.(*process)
			if !ok || s.kind != kindEtcd {
				return fmt.Errorf("testbed: restore: the server is not a local etcd process: %w", errors.ErrUnsupported)
			}
			if err := p.wipe(ctx); err != nil {
				return err
			}
			command := []string{"snapshot", "restore", "--data-dir", filepath.Join(p.dir, "data")}
			out, err := exec.CommandContext(ctx, etcdutl, slices.Concat(command, s.spec.etcdIdentity, args)...).CombinedOutput()
			if err != nil {
				return fmt.Errorf("testbed: restore: %w:\n%s", err, tail(string(out)))
			}
			return nil
		})
	})
}
