package testbed

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/log"
)

// engineTimeout is the time in which the container engine must answer the library's first few requests. An engine in
// a virtual machine may have to wake up first.
const engineTimeout = 30 * time.Second

// prepareLibrary disables the log of testcontainers, and its reaper, whose image may not
// be available. Containers are removed by this package, by the janitor, or by the next
// Bed that uses the slot.
var prepareLibrary = sync.OnceValue(func() error {
	log.SetDefault(log.NewNoopLogger())
	if host := contextHost(); host != "" {
		if err := os.Setenv("DOCKER_HOST", host); err != nil {
			return err
		}
	}
	return os.Setenv("TESTCONTAINERS_RYUK_DISABLED", "true")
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
func connectEngine(ctx context.Context) (docker *testcontainers.DockerClient, err error) {
	if err := prepareLibrary(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, engineTimeout)
	defer cancel()
	defer func() {
		if p := recover(); p != nil { // the library repeats a request, and panics if only a later copy fails
			err = fmt.Errorf("%v", p)
		}
		switch {
		case err != nil && ctx.Err() != nil:
			err = &MissingError{What: "containers", Why: "the container engine does not answer in time", Err: err, Help: "restart it"}
		case err != nil:
			err = &MissingError{What: "containers", Why: "cannot connect to a container engine", Err: err, Help: "start one"}
		}
	}()
	return testcontainers.NewDockerClientWithOpts(ctx)
}

// uninterrupted returns the context for a request that creates or removes something. The engine would complete
// it anyway, and what appears after the cleanup would stay.
func uninterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), startTimeout)
}
