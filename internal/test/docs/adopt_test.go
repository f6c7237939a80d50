//go:build install && unix

package docs

import (
	"fmt"
	"strings"
	"testing"
)

// TestInstalledBesideOthers adds distlock to programs that need older versions of the modules in its go.mod.
func TestInstalledBesideOthers(t *testing.T) {
	const etcd = "go.etcd.io/etcd/server/v3/embed"
	mends := blocks(t, "docs/reference/capacity.md", "sh")
	for _, c := range []struct{ name, imports, requires, backend, mend string }{
		{"etcd 3.7", etcd, etcd + "@v3.7.3", "etcdbackend", ""},
		{"etcd 3.6", etcd, etcd + "@v3.6.10", "redisbackend", mends[0]},
		{"etcd 3.5", etcd, etcd + "@v3.5.21", "redisbackend", strings.Replace(mends[0], "v3.6.10", "v3.5.21", 1)},
		{"Docker 27", "github.com/docker/docker/client",
			"github.com/docker/docker@v27.1.1 github.com/docker/go-connections@v0.5.0 github.com/pkg/errors@v0.9.1", "redisbackend", mends[1]},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newModule(t, "")
			m.shell(fmt.Sprintf(`go mod init app; echo 'package app; import _ %q' >app.go; go get %s; go build -mod=mod`, c.imports, c.requires))
			m.shell(fmt.Sprintf(`echo 'package app; import _ "example.com/distlock/%s"' >lock.go`, c.backend))
			m.shell("go mod edit -require=example.com/distlock@v0.0.0 -replace=example.com/distlock=../distlock")
			m.shell(c.mend + "go mod tidy; go build")
		})
	}
}
