// Command testbed prepares and checks the servers that the tests need:
//
//	testbed etcd      build etcd if necessary, and print its path
//	testbed images    build the missing container images, or all if REBUILD=1 is set
//	testbed provider  print the provider that would run the servers, after building its images
//	testbed provider postgres
//	                  the same, but containers also need the image of PostgreSQL
//	testbed check     start one server of each kind, and report missing programs
//
// The Makefile runs it in the root of the repository. A build installs debootstrap if it needs it.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := testbed.Config{BuildImages: true, PrepareBase: installDebootstrap}
	var err error
	switch command := strings.Join(os.Args[1:], " "); command {
	case "etcd":
		var path string
		if path, err = testbed.EtcdBinary(ctx, os.Stderr); err == nil {
			fmt.Println(path)
		}
	case "images":
		err = testbed.BuildImages(ctx, cfg, os.Getenv("REBUILD") == "1")
	case "provider", "provider postgres":
		cfg.PostgresImage = command == "provider postgres"
		var b *testbed.Bed
		if b, err = testbed.Open(ctx, cfg); err == nil {
			fmt.Println(b.Provider())
			err = b.Close()
		}
	case "check":
		err = check(ctx)
	default:
		usage()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func usage() {
	fmt.Fprintln(os.Stderr, "usage: testbed etcd|images|provider [postgres]|check")
	os.Exit(2)
}

func installDebootstrap(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, "internal/harness/testbed/install-deps.sh", "debootstrap")
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("testbed: cannot install debootstrap or become root: %w", err)
	}
	return nil
}

func check(ctx context.Context) (err error) {
	b, err := testbed.Open(ctx, testbed.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	var errs []error
	for _, s := range []struct {
		what  string
		start func() error
	}{
		{"redis", func() error { _, err := b.Redis(ctx); return err }},
		{"zookeeper", func() error { _, err := b.ZooKeeper(ctx, 1); return err }},
		{"etcd", func() error { _, err := b.Etcd(ctx, 1); return err }},
	} {
		start := time.Now()
		if err := s.start(); err != nil {
			errs = append(errs, err)
			continue
		}
		fmt.Printf("%-10s started in %v\n", s.what, time.Since(start).Round(time.Millisecond))
	}
	return errors.Join(errs...)
}
