package testbed

import (
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
)

// etcdModule contains the module of the etcd server. See etcdserver/update.sh.
//
//go:embed etcdserver/*.txt
var etcdModule embed.FS

// EtcdBinary returns the path of an etcd server. If DISTLOCK_ETCD_BINARY is set, it
// returns that path. Otherwise it builds etcd with the go command, once per version, and
// keeps it in the user's cache directory. The build takes about a minute, so EtcdBinary
// announces it on log. If several processes need etcd at the same time, one builds it and
// the others wait.
func EtcdBinary(ctx context.Context, log io.Writer) (string, error) {
	if path := os.Getenv("DISTLOCK_ETCD_BINARY"); path != "" {
		return path, nil
	}
	return buildEtcd(ctx, log)
}

func buildEtcd(ctx context.Context, log io.Writer) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	fmt.Fprintln(sum, runtime.GOOS, runtime.GOARCH)
	source := make(map[string][]byte)
	for _, name := range []string{"go.mod", "go.sum", "main.go"} {
		if source[name], err = etcdModule.ReadFile("etcdserver/" + name + ".txt"); err != nil {
			return "", err
		}
		sum.Write(source[name])
	}
	dir := filepath.Join(cache, "distlock", "etcd-"+hex.EncodeToString(sum.Sum(nil))[:12])
	path := filepath.Join(dir, "etcd")
	if exists(path) {
		return path, nil
	}
	const otherwise = ", or set DISTLOCK_ETCD_BINARY to the path of an etcd server"
	if _, err := exec.LookPath("go"); err != nil {
		return "", &MissingError{What: "etcd", Why: "building etcd needs go in PATH", Help: "install Go" + otherwise}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := waitLock(lock); err != nil {
		return "", err
	}
	if exists(path) { // another process built it during the wait
		return path, nil
	}
	for name, text := range source {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			return "", err
		}
	}
	fmt.Fprintf(log, "testbed: building etcd %s from source (once, about a minute)\n", kindEtcd.version())
	// Build without cgo, so that the binary also runs in an empty container image.
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", path+".new", ".")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off", "GOFLAGS=", "GOOS="+runtime.GOOS, "GOARCH="+runtime.GOARCH)
	if out, err := cmd.CombinedOutput(); err != nil {
		if ctx.Err() != nil {
			return "", ctx.Err()
		}
		return "", &MissingError{
			What: "etcd",
			Why:  fmt.Sprintf("building etcd failed: %v: %s", err, tail(string(out))),
			Help: "check that go can download modules" + otherwise,
		}
	}
	return path, os.Rename(path+".new", path)
}
