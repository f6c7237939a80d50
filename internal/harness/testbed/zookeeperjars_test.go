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
