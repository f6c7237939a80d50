package testbed

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

// The library asks an engine the same question several times, and the time may run out at each. It remembers
// the first engine that it finds, so each trial needs a process.
func TestSlowEngine(t *testing.T) {
	if answers, err := strconv.Atoi(os.Getenv("TESTBED_HELPER")); err == nil {
		connectToSlowEngine(t, answers)
		return
	}
	SkipIfShort(t)
	t.Parallel()
	for answers := range 5 {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), fmt.Sprint("TESTBED_HELPER=", answers))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("after %d answers: %v\n%.500s", answers, err, out)
		}
	}
}

func connectToSlowEngine(t *testing.T, answers int) {
	dir, err := os.MkdirTemp("/tmp", "distlock-") //nolint:usetesting // the path of a socket must be short
	check(t, err)
	defer os.RemoveAll(dir)
	socket := filepath.Join(dir, "engine")
	ln, err := net.Listen("unix", socket)
	check(t, err)
	ctx, timeIsUp := context.WithCancel(t.Context())
	defer timeIsUp()
	var asked atomic.Int64
	engine := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.44")
		if strings.HasSuffix(r.URL.Path, "/info") && asked.Add(1) > int64(answers) {
			timeIsUp()
			<-r.Context().Done()
		}
		fmt.Fprint(w, "{}")
	})}
	go func() { _ = engine.Serve(ln) }()
	defer engine.Close()

	// As with Colima, only the docker command knows the engine.
	check(t, os.WriteFile(filepath.Join(dir, "docker"), []byte("#!/bin/sh\necho unix://"+socket), 0o700))
	t.Setenv("PATH", dir)
	t.Setenv("HOME", dir) // without the user's settings for the library
	t.Setenv("DOCKER_HOST", "")
	check(t, os.Unsetenv("TESTCONTAINERS_DOCKER_SOCKET_OVERRIDE"))

	docker, err := connectEngine(ctx)
	if ctx.Err() != nil {
		if err == nil || !strings.Contains(err.Error(), "does not answer in time") {
			t.Errorf("got %v, want the cause", err)
		}
		return
	}
	check(t, err)
	defer docker.Close()
	if host := docker.DaemonHost(); host != "unix://"+socket {
		t.Errorf("connected to %s, want the engine of the docker command", host)
	}
}
