package testbed

import (
	"strings"
	"testing"
)

// Apache's releases log with Logback. Debian's ZooKeeper does too if that comes first on the class path.
func TestZooKeeperWithLogbackIsQuiet(t *testing.T) {
	SkipIfShort(t)
	t.Parallel()
	installed, err := zooKeeperClassPath("")
	if err != nil {
		giveUp(t, err)
	}
	classPath := "/usr/share/java/logback-classic.jar:/usr/share/java/logback-core.jar:" + installed
	if !hasClass(classPath, "ch.qos.logback.classic.Logger") {
		Missing(t, "Logback is not installed; "+aptGet("liblogback-java"))
	}
	logs := ZooKeeper(t, 1, Own(), ZooKeeperClassPath(classPath)).Servers()[0].Logs()
	if strings.Contains(logs, " DEBUG ") || strings.Contains(logs, " INFO ") {
		t.Errorf("the server logs more than warnings:\n%s", logs)
	}
}
