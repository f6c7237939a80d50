package testbed

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/log"
)

// engineTimeout is the time in which the container engine must answer the library's first few requests. An engine in
// a virtual machine may have to wake up first.
const engineTimeout = 30 * time.Second

// prepareLibrary disables the log of testcontainers, and its reaper, whose image may not be available. Containers
// are removed by this package, by the janitor, or by the next Bed that uses the slot.
//
// Only the reaper would use the socket's path. Without one, the library asks the engine, and panics at a timeout.
var prepareLibrary = sync.OnceValue(func() error {
	log.SetDefault(log.NewNoopLogger())
	err := errors.Join(os.Setenv("TESTCONTAINERS_RYUK_DISABLED", "true"), os.Setenv("TESTCONTAINERS_DOCKER_SOCKET_OVERRIDE", os.DevNull))
	if err != nil || os.Getenv("DOCKER_HOST") != "" {
		return err
	}
	if host := contextHost(); strings.HasPrefix(host, "unix:") { // others may be on another machine
		return os.Setenv("DOCKER_HOST", host)
	}
	return nil
})

// contextHost returns the engine that the docker command uses, or "" if it does not tell. Colima and others announce
// themselves only through Docker's contexts, which testcontainers does not read.
func contextHost() string {
	ctx, cancel := context.WithTimeout(context.Background(), engineTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}").Output()
	return strings.TrimSpace(string(out))
}

// connectEngine returns a client of the container engine, or a *MissingError.
func connectEngine(ctx context.Context) (*testcontainers.DockerClient, error) {
	if err := prepareLibrary(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	docker, err := testcontainers.NewDockerClientWithOpts(ctx)
	switch {
	case ctx.Err() != nil:
		if err == nil { // the library has fallen back to a client that it has not tried
			_ = docker.Close()
		}
		return nil, &MissingError{What: "containers", Why: "the container engine does not answer in time", Help: "restart it"}
	case err != nil:
		return nil, &MissingError{What: "containers", Why: "cannot connect to a container engine", Err: err, Help: "start one"}
	}
	return docker, nil
}

// uninterrupted returns the context for a request that creates or removes something. The engine would complete
// it anyway, and what appears after the cleanup would stay.
func uninterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), startTimeout)
}

// retryAfter is how long a failure that took long is remembered. Otherwise every test binary would wait for it.
const retryAfter = 30 * time.Minute

// unlessFailedLately calls try. If processes may take the place of containers, it returns again instead after a
// recent failure, which a file of this name records.
func unlessFailedLately(ctx context.Context, cfg Config, name string, again error, try func() error) error {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	stamp := filepath.Join(dir, "distlock", name)
	if info, err := os.Stat(stamp); cfg.mayUseProcesses() && err == nil && time.Since(info.ModTime()) < retryAfter {
		return again
	}
	// Ignore the errors of the stamp: without it, the next test binary only wastes time.
	if err = try(); err == nil {
		_ = os.Remove(stamp)
	} else if ctx.Err() == nil && os.MkdirAll(filepath.Dir(stamp), 0o755) == nil {
		_ = os.WriteFile(stamp, nil, 0o644)
	}
	return err
}
