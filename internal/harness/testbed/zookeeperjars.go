package testbed

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const (
	zooKeeperClassPathVar = "DISTLOCK_ZOOKEEPER_CLASSPATH"
	zooKeeperMain         = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
	zooKeeperSince35      = "org.apache.zookeeper.server.ContainerManager" // a class that older versions lack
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
	installed := []string{
		debian + strings.Join([]string{
			"zookeeper.jar", "slf4j-simple.jar", "netty-codec.jar", "netty-resolver.jar", "netty-transport-native-unix-common.jar",
		}, ":"+debian),
		os.Getenv("ZOOKEEPER_HOME") + "/lib/*",
		"/opt/homebrew/opt/zookeeper/libexec/lib/*",
		"/usr/local/opt/zookeeper/libexec/lib/*",
		"/opt/zookeeper/lib/*",
	}
	return firstUsable(installed)
}

// firstUsable returns the first class path that has ZooKeeper 3.5 or newer.
func firstUsable(classPaths []string) (string, error) {
	err := missingServer("ZooKeeper", "its jars were not found")
	for _, cp := range classPaths {
		switch {
		case hasClass(cp, zooKeeperSince35):
			return cp, nil
		case hasClass(cp, zooKeeperMain):
			err = &MissingError{
				What: "ZooKeeper", Why: "the one in " + filepath.Dir(filepath.SplitList(cp)[0]) + " is older than 3.5",
				Help: "start Docker, or unpack a release of Apache ZooKeeper and set ZOOKEEPER_HOME to its folder",
			}
		}
	}
	return "", err
}

// checkClassPath returns an error unless cp has ZooKeeper's server. That is no MissingError, since a
// typing error must not skip the tests.
func checkClassPath(setting, cp string) error {
	switch {
	case !hasClass(cp, zooKeeperMain):
		return fmt.Errorf("testbed: %s=%s: no absolute path in it has the class %s; want a value such as /opt/zookeeper/lib/*",
			setting, cp, zooKeeperMain)
	case !hasClass(cp, zooKeeperSince35):
		return fmt.Errorf("testbed: %s=%s: this ZooKeeper is older than 3.5; choose a newer one", setting, cp)
	}
	return nil
}

// hasClass reports whether a class path has a class. Like Java, it ignores entries that do not exist. Relative ones
// do not count, since each server runs in its own directory.
func hasClass(cp, class string) bool {
	for _, entry := range filepath.SplitList(cp) {
		places := []string{entry}
		if dir, name := filepath.Split(entry); name == "*" {
			places, _ = fs.Glob(os.DirFS(filepath.Clean(dir)), "*.jar") // the pattern is valid
			for i, jar := range places {
				places[i] = dir + jar
			}
		}
		if filepath.IsAbs(entry) && slices.ContainsFunc(places, func(place string) bool { return placeHas(place, class) }) {
			return true
		}
	}
	return false
}

// placeHas reports whether a jar or a directory has a class.
func placeHas(place, class string) bool {
	classes := os.DirFS(place)
	if jar, err := zip.OpenReader(place); err == nil {
		defer jar.Close()
		classes = jar
	}
	_, err := fs.Stat(classes, strings.ReplaceAll(class, ".", "/")+".class")
	return err == nil
}

// findJava returns the first java that runs. macOS always has one in PATH, which only says that there is none, and
// Homebrew keeps its own out of PATH.
func findJava() (string, error) {
	why := "java is not in PATH"
	names := []string{"java", "/opt/homebrew/opt/openjdk/bin/java", "/usr/local/opt/openjdk/bin/java"}
	if home := os.Getenv("JAVA_HOME"); home != "" {
		names = slices.Insert(names, 0, filepath.Join(home, "bin", "java"))
	}
	for _, name := range names {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		out, err := exec.Command(path, "-version").CombinedOutput()
		if err == nil {
			return path, nil
		}
		line, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		why = fmt.Sprintf("%s does not run Java: %q", path, line)
	}
	return "", missingServer("ZooKeeper", why)
}
