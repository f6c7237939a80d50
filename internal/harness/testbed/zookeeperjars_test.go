package testbed

import (
	"archive/zip"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestChosenZooKeeperClassPath(t *testing.T) {
	dir := t.TempDir()
	classes := fstest.MapFS{"org/apache/zookeeper/server/quorum/QuorumPeerMain.class": {}, "org/apache/zookeeper/server/ContainerManager.class": {}}
	check(t, os.CopyFS(dir+"/classes", classes))
	file, err := os.Create(dir + "/server.jar")
	check(t, err)
	jar := zip.NewWriter(file)
	check(t, errors.Join(jar.AddFS(classes), jar.Close(), file.Close()))
	t.Chdir(dir)

	for _, cp := range []string{dir + "/*", dir + "/classes", dir + "/none:" + dir + "/server.jar"} {
		t.Setenv(zooKeeperClassPathVar, cp)
		if got, err := zooKeeperClassPath(""); got != cp || err != nil {
			t.Errorf("%s: %q, %v", cp, got, err)
		}
	}
	mustFail := func(what string, err error) {
		t.Helper()
		if _, skips := errors.AsType[*MissingError](err); err == nil || skips || !strings.Contains(err.Error(), zooKeeperClassPathVar) {
			t.Errorf("%s: %v, want a failure that names the variable", what, err)
		}
	}
	for _, cp := range []string{dir, dir + "/*.jar", dir + "/none/*", "server.jar", ":"} {
		t.Setenv(zooKeeperClassPathVar, cp)
		_, err := zooKeeperClassPath("")
		mustFail(cp, err)
	}
	if got, err := zooKeeperClassPath(dir + "/*"); got != dir+"/*" || err != nil {
		t.Errorf("the option does not override the variable: %q, %v", got, err)
	}
	_, err = (&Bed{name: "containers", cfg: Config{Provider: "auto"}}).ZooKeeper(t.Context(), 1)
	mustFail("with containers", err)
}

// Ubuntu 22.04 has ZooKeeper 3.4.
func TestOldZooKeeper(t *testing.T) {
	old, current := t.TempDir(), t.TempDir()
	check(t, os.CopyFS(old, fstest.MapFS{"org/apache/zookeeper/server/quorum/QuorumPeerMain.class": {}}))
	check(t, os.CopyFS(current, fstest.MapFS{"org/apache/zookeeper/server/ContainerManager.class": {}}))
	if _, err := firstUsable([]string{old}); err == nil || !strings.Contains(err.Error(), "older than 3.5; start Docker") {
		t.Errorf("got %v, want the cause and the cure", err)
	}
	if _, err := zooKeeperClassPath(old); err == nil || !strings.Contains(err.Error(), "older than 3.5") {
		t.Errorf("as a choice: got %v, want the cause", err)
	}
	if got, err := firstUsable([]string{old, current}); got != current {
		t.Errorf("got %q and %v, want the newer one", got, err)
	}
}

func TestJavaThatDoesNotRun(t *testing.T) {
	dir := t.TempDir()
	check(t, os.WriteFile(dir+"/java", []byte("#!/bin/sh\necho Unable to locate a Java Runtime. >&2; exit 1"), 0o700))
	t.Setenv("PATH", dir)
	t.Setenv("JAVA_HOME", "")
	// Homebrew's may be found instead.
	if path, err := findJava(); path == dir+"/java" || err != nil && !strings.Contains(err.Error(), "Unable to locate") {
		t.Errorf("got %q and %v, want what the program has said", path, err)
	}
}
