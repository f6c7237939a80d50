//go:build linux || darwin

package testbed

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A madeUpSystem maps the paths of a system's files to their text. All are shell scripts, or may pass for one.
type madeUpSystem map[string]string

var (
	bareLinux = madeUpSystem{
		"bin/uname": "echo Linux", "bin/id": "echo 0", "bin/go": "echo cc", "bin/cc": "cat >/dev/null", "bin/ps": "", "bin/pgrep": "",
	}
	bareMac = bareLinux.with(madeUpSystem{
		"bin/uname": "echo Darwin", "bin/java": "echo Unable to locate a Java Runtime. >&2; exit 1",
	})
	// The folder packages/NAME has the files of a package, and the file "status" is dpkg's database.
	bareDebian = bareLinux.with(madeUpSystem{
		"etc/debian_version": "",
		"bin/apt-get": `for p; do [ ! -d "packages/$p" ] || { cp -R "packages/$p/." . && echo "installed $p" >>status; }; done
			[ ! -e apt-fails ]`,
		"bin/dpkg-query":       `if [ "$1" = -W ]; then cat status; else cd "packages/$2" && find . -type f | cut -c2-; fi`,
		"status":               "installed base",
		"usr/sbin/update-rc.d": `echo "$*" >>calls`,
		"usr/sbin/service":     `echo "$*" >>calls`,
		"bin/systemctl":        `echo "$*" >>calls`,
	})
	allServers = madeUpSystem{
		"bin/redis-server":                 "echo Redis server v=7.0.15 sha=00000000:0",
		"bin/java":                         "",
		"usr/share/java/zookeeper.jar":     "org/apache/zookeeper/server/ContainerManager.class",
		"usr/lib/postgresql/15/bin/initdb": "echo 'initdb (PostgreSQL) 15.8 (Debian 15.8-0+deb12u1)'",
		"usr/sbin/pgbouncer":               "echo PgBouncer 1.18.0; echo libevent 2.1.12",
	}
)

func (s madeUpSystem) with(more madeUpSystem) madeUpSystem {
	s = maps.Clone(s)
	maps.Copy(s, more)
	return s
}

// installDeps runs install-deps.sh on the system. calls has the commands that it gave to services.
func (s madeUpSystem) installDeps(t *testing.T, names string, env ...string) (out, calls string, ok bool) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: needs bash")
	}
	script, err := os.ReadFile("install-deps.sh")
	check(t, err)
	before, after, found := strings.Cut(string(script), "\nroot= ")
	if !found {
		t.Fatal("the script would change the real system")
	}
	root := t.TempDir()
	for name, text := range s.with(madeUpSystem{"script": before + "\nroot=$PWD " + after}) {
		check(t, os.MkdirAll(filepath.Join(root, filepath.Dir(name)), 0o755))
		check(t, os.WriteFile(filepath.Join(root, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755))
	}
	for name := range strings.FieldsSeq("awk cat cp cut env find grep ls mkdir mktemp rm rmdir tail tee") {
		path, err := exec.LookPath(name)
		check(t, err)
		check(t, os.Symlink(path, filepath.Join(root, "bin", name)))
	}
	cmd := exec.CommandContext(t.Context(), "bash", append([]string{"script"}, strings.Fields(names)...)...)
	cmd.Dir, cmd.Env = root, append([]string{"PATH=" + root + "/bin"}, env...)
	text, err := cmd.CombinedOutput()
	called, _ := os.ReadFile(filepath.Join(root, "calls")) // missing if there were none
	return string(text), string(called), err == nil
}

func TestInstallDepsNamesAllProblems(t *testing.T) {
	const forTests = "servers postgres cc"
	ubuntu2204 := bareDebian.with(madeUpSystem{
		"bin/java":                               "",
		"packages/redis-server/bin/redis-server": "echo Redis server v=6.0.16",
		"packages/libzookeeper-java/usr/share/java/zookeeper.jar": "QuorumPeerMain.class",
		"usr/lib/postgresql/14/bin/initdb":                        "echo 'initdb (PostgreSQL) 14.13'",
		"usr/sbin/pgbouncer":                                      "echo PgBouncer 1.16.1; echo libevent 2.1.12",
	})
	for name, c := range map[string]struct {
		system madeUpSystem
		names  string
		env    []string
		says   []string // nothing for a success
	}{
		"complete": {system: bareDebian.with(allServers), names: forTests},
		"macOS": {system: bareMac.with(madeUpSystem{"bin/cc": "exit 1"}), names: forTests + " mariadb browser", says: []string{
			"java does not run Java: Unable to locate", "xcode-select --install",
			"run: brew install redis openjdk zookeeper postgresql@18 pgbouncer mariadb && brew link --force postgresql@18\n",
		}},
		"Homebrew's ZooKeeper": {names: "zookeeper", system: bareMac.with(madeUpSystem{
			"opt/homebrew/opt/openjdk/bin/java":                          "",
			"opt/homebrew/opt/zookeeper/libexec/lib/zookeeper-3.9.4.jar": allServers["usr/share/java/zookeeper.jar"],
		})},
		"Fedora": {system: bareLinux.with(madeUpSystem{"bin/dnf": ""}), names: forTests, says: []string{
			"set ZOOKEEPER_HOME", "run: sudo dnf install redis java-headless postgresql-server pgbouncer\n",
		}},
		"Arch":           {system: bareLinux.with(madeUpSystem{"bin/pacman": ""}), names: "redis", says: []string{"pacman -S --needed valkey\n"}},
		"unknown system": {system: bareLinux, names: forTests, says: []string{"Redis:", "Java:", "ZooKeeper:", "PostgreSQL:", "PgBouncer:"}},
		"without sudo": {system: bareDebian.with(madeUpSystem{"bin/id": "echo 1000"}), names: "redis postgres", says: []string{
			"run as root: apt-get install redis-server postgresql pgbouncer\n",
		}},
		"wrong JAVA_HOME": {system: bareMac, names: "zookeeper", env: []string{"JAVA_HOME=gone"}, says: []string{"Java:"}},
		"Ubuntu 22.04": {system: ubuntu2204, names: forTests, says: []string{
			"Redis 6.0 is older than 7.0", "older than 3.5: unpack", "PostgreSQL 14.13 is older", "PgBouncer 1.16 is older",
		}},
		"Ubuntu 22.04 with a release of ZooKeeper": {
			system: ubuntu2204.with(madeUpSystem{"my zk/lib/zookeeper-3.9.4.jar": allServers["usr/share/java/zookeeper.jar"]}),
			names:  "redis zookeeper", env: []string{"ZOOKEEPER_HOME=my zk"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, _, ok := c.system.installDeps(t, c.names, c.env...)
			if ok != (c.says == nil) {
				t.Errorf("success is %t:\n%s", ok, out)
			}
			for _, want := range c.says {
				if !strings.Contains(out, want) {
					t.Errorf("want %q in:\n%s", want, out)
				}
			}
		})
	}
}

func TestInstallDepsTurnsOffNewServices(t *testing.T) {
	system := bareDebian.with(madeUpSystem{
		"packages/redis-server/bin/redis-server":                         allServers["bin/redis-server"],
		"packages/redis-server/etc/init.d/redis-server":                  "",
		"packages/redis-server/lib/systemd/system/redis-server@.service": "",
		"packages/haproxy/usr/sbin/haproxy":                              "",
		"packages/haproxy/usr/lib/systemd/system/haproxy.service":        "",
		"packages/users-own/etc/init.d/users-own":                        "",
		"status": "installed users-own",
	})
	const redisOff = "redis-server disable\nredis-server stop\n"
	for name, c := range map[string]struct {
		more madeUpSystem
		want string
	}{
		"without systemd":    {nil, redisOff},
		"with systemd":       {madeUpSystem{"run/systemd/system/x": ""}, redisOff + "disable --now haproxy.service\n"},
		"once removed":       {madeUpSystem{"status": "config-files redis-server"}, redisOff},
		"installed before":   {madeUpSystem{"status": "installed redis-server"}, ""},
		"after apt's errors": {madeUpSystem{"apt-fails": ""}, redisOff},
	} {
		t.Run(name, func(t *testing.T) {
			_, fails := c.more["apt-fails"]
			if out, calls, ok := system.with(c.more).installDeps(t, "redis haproxy"); calls != c.want || ok == fails {
				t.Errorf("success is %t, with the calls %q, want %q:\n%s", ok, calls, c.want, out)
			}
		})
	}
}
