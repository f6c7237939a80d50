package testbed

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	zooKeeperClassPathVar = "DISTLOCK_ZOOKEEPER_CLASSPATH"
	zooKeeperMain         = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
)

// zooKeeperClassPath returns the class path that the test or the user has chosen. Otherwise it looks for
// ZooKeeper's jars in the folders of the Debian package, of Homebrew and of an unpacked release.
// The manifest of Debian's zookeeper.jar lists all jars that it needs except slf4j-simple.jar,
// which logs to standard error, and the parts of Netty that only TLS needs.
func zooKeeperClassPath(chosen string) (string, error) {
	if chosen != "" {
		return chosen, checkClassPath("ZooKeeperClassPath", chosen)
	}
	if cp := os.Getenv(zooKeeperClassPathVar); cp != "" {
		return cp, checkClassPath(zooKeeperClassPathVar, cp)
	}
	const debian = "/usr/share/java/"
	if exists(debian + "zookeeper.jar") {
		jars := []string{"zookeeper.jar", "slf4j-simple.jar", "netty-codec.jar", "netty-resolver.jar", "netty-transport-native-unix-common.jar"}
		return debian + strings.Join(jars, ":"+debian), nil
	}
	for _, dir := range []string{
		os.Getenv("ZOOKEEPER_HOME") + "/lib",
		"/opt/homebrew/opt/zookeeper/libexec/lib",
		"/usr/local/opt/zookeeper/libexec/lib",
		"/opt/zookeeper/lib",
	} {
		if jars, _ := filepath.Glob(filepath.Join(dir, "zookeeper-*.jar")); len(jars) > 0 {
			return filepath.Join(dir, "*"), nil
		}
	}
	return "", missingServer("ZooKeeper", "its jars were not found")
}

// checkClassPath returns an error unless cp has ZooKeeper's server. That is no MissingError, since a
// typing error must not skip the tests. Like Java, it ignores entries that do not exist. Relative ones
// do not count, since each server runs in its own directory.
func checkClassPath(setting, cp string) error {
	for _, entry := range filepath.SplitList(cp) {
		places := []string{entry}
		if dir, name := filepath.Split(entry); name == "*" {
			places, _ = fs.Glob(os.DirFS(filepath.Clean(dir)), "*.jar") // the pattern is valid
			for i, jar := range places {
				places[i] = dir + jar
			}
		}
		if filepath.IsAbs(entry) && slices.ContainsFunc(places, hasZooKeeperMain) {
			return nil
		}
	}
	return fmt.Errorf("testbed: %s=%s: no absolute path in it has the class %s; want a value such as /opt/zookeeper/lib/*",
		setting, cp, zooKeeperMain)
}

// hasZooKeeperMain reports whether a jar or a directory has the server's main class.
func hasZooKeeperMain(place string) bool {
	classes := os.DirFS(place)
	if jar, err := zip.OpenReader(place); err == nil {
		defer jar.Close()
		classes = jar
	}
	_, err := fs.Stat(classes, strings.ReplaceAll(zooKeeperMain, ".", "/")+".class")
	return err == nil
}
