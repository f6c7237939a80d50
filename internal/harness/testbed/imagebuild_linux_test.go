package testbed

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// fakePrograms puts shell scripts first in PATH, and returns their directory. The real
// debootstrap needs root and a minute, and neither it nor sudo fails on request.
func fakePrograms(t *testing.T, scripts map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return dir
}

func TestBaseNeverAsksForAPassword(t *testing.T) {
	fakePrograms(t, map[string]string{"debootstrap": "", "sudo": `[ "$1" != -n ]`})
	_, err := baseCommand(t.Context(), false, "release")
	if !errors.As(err, new(*MissingError)) || !strings.Contains(err.Error(), "needs root") {
		t.Errorf("got %v, want an error that asks for root", err)
	}
}

func TestBaseScript(t *testing.T) {
	// debootstrap's third argument is the directory that it fills.
	const start = `mkdir "$3"; echo "$3" >"$0.new"; mv "$0.new" "$0.target"; `
	for name, c := range map[string]struct{ script, wantErr string }{
		"succeeds":  {"", ""},
		"fails":     {"echo no mirror; exit 1", "no mirror"},
		"cancelled": {"sleep 20; echo too late", "context canceled"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := fakePrograms(t, map[string]string{
				"debootstrap": start + c.script,
				"sudo":        `[ "$1" = -n ] && shift && exec "$@"`,
				"apt-get":     "",
			})
			note := filepath.Join(dir, "debootstrap.target")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if name == "cancelled" {
				go func() {
					for !exists(note) && ctx.Err() == nil {
						time.Sleep(time.Millisecond)
					}
					cancel()
				}()
			}
			argv, err := baseCommand(ctx, false, "release")
			check(t, err)
			var out bytes.Buffer
			err = runBase(ctx, argv, &out)
			if c.wantErr == "" {
				check(t, err)
				root, err := tar.NewReader(&out).Next()
				if err != nil || root.Mode&0o777 != 0o755 {
					t.Errorf("the archive starts with %+v, %v; want a directory that all may read", root, err)
				}
			} else if err == nil || !strings.Contains(err.Error(), c.wantErr) || strings.Contains(err.Error(), "too late") {
				t.Errorf("got %v, want %q", err, c.wantErr)
			}
			target, err := os.ReadFile(note)
			check(t, err)
			if work := filepath.Dir(string(target)); exists(work) {
				t.Errorf("%s still exists", work)
			}
		})
	}
}

func TestFinishReportsAFailedBuild(t *testing.T) {
	err := finish(io.NopCloser(strings.NewReader(`{"stream":"no such package\n"} {"errorDetail":{"message":"exit 100"}}`)))
	if err == nil || err.Error() != "exit 100\nno such package" {
		t.Errorf("got %v, want the error and the output", err)
	}
}

// withoutImages returns a Config whose images do not exist and cannot be pulled.
func withoutImages(t *testing.T, log io.Writer) Config {
	t.Helper()
	t.Setenv("XDG_CACHE_HOME", t.TempDir()) // keeps the failed pull from other programs
	t.Setenv("DISTLOCK_IMAGE_BASE", "")
	for _, image := range images {
		t.Setenv(image.variable, "")
	}
	return Config{
		Provider: "auto", BuildImages: true, Log: log,
		imagePrefix: "test-" + strings.ToLower(rand.Text()[:4]) + "-",
		registry:    "127.0.0.1:1/",
	}
}

func TestContainersWithoutImages(t *testing.T) {
	t.Setenv(networkVar, "") // a chosen network would rule out processes
	needContainers(t)
	const built, notBuilt = "the build has started", "cannot find or pull the image"
	for name, c := range map[string]struct {
		change func(*testing.T, *Config)
		want   string
	}{
		"failed build": {func(*testing.T, *Config) {}, built},
		"no build":     {func(_ *testing.T, cfg *Config) { cfg.BuildImages = false }, notBuilt},
		"chosen image": {func(t *testing.T, cfg *Config) { t.Setenv("DISTLOCK_IMAGE_REDIS", cfg.registry+"mine") }, notBuilt},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			cfg := withoutImages(t, &log)
			cfg.PrepareBase = func(context.Context) error { return errors.New(built) }
			c.change(t, &cfg)
			b, err := Open(t.Context(), cfg)
			check(t, err)
			check(t, b.Close())
			if !strings.Contains(log.String(), "provider processes: "+c.want) {
				t.Errorf("auto says %q, want processes and %q", &log, c.want)
			}
			checkWidth(t, log.String())

			cfg.Provider = "containers"
			if _, err := Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("containers: got %v, want %q", err, c.want)
			}
		})
	}
	t.Run("cancelled build", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		cfg := withoutImages(t, io.Discard)
		cfg.PrepareBase = func(context.Context) error { cancel(); return ctx.Err() }
		if _, err := Open(ctx, cfg); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}
