#!/usr/bin/env bash
# Unpacks a server from a Debian suite.
#
#	unpack-server.sh trixie valkey 8.1 /absolute/path/of/the/target
#
# For redis, valkey, postgresql and pgbouncer, the target is a script that runs the
# server. For zookeeper, it is a directory, and the class path is target/lib/*:target/zookeeper.jar.
#
# It needs no root, installs nothing, and leaves the sources and package lists of this machine
# alone. apt downloads from this machine's Debian mirror and checks the signatures. The suite
# may be newer than this machine, so the server runs with the suite's libraries and loader.
# ZooKeeper runs on this machine's Java.
set -euo pipefail
suite=$1 name=$2 version=$3 target=$4
root=$target.root
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

fail() { printf 'deps: no %s %s: %s\n' "$name" "$version" "$*" >&2; exit 1; }

[ -e /etc/os-release ] && . /etc/os-release
[ "${ID:-}" = debian ] || fail "it comes from Debian's packages, and this machine does not run Debian"

# Other sources may have a suite of the same name, so prefer the one that Debian has signed.
# Without package lists, apt does not know who has signed what.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p)
if [ -z "$mirror" ]; then
	mirror=$(apt-get indextargets --no-release-info --format '$(RELEASE) $(COMPONENT) $(REPO_URI)' |
		awk -v own="${VERSION_CODENAME:-}" '($1 == own || $1 ~ /^(old)*stable$/) && $2 == "main" && !found++ { print $3 }')
fi
[ -n "$mirror" ] || fail "apt's sources name no Debian mirror"

apt=$(mktemp -d)
trap 'rm -rf -- "$apt"' EXIT
mkdir -p "$apt/lists/partial" "$apt/archives/partial" "$apt/empty"
echo "deb [signed-by=$keyring] $mirror $suite main" >"$apt/sources.list"
# With an empty status file, apt downloads all dependencies, even the C library.
touch "$apt/status"
# Proxies and other settings of this machine still apply. Its hooks must not: they change its caches.
cat >"$apt/config" <<-TEXT
	Dir::State "$apt";
	Dir::State::status "$apt/status";
	Dir::Cache "$apt";
	Dir::Etc::sourcelist "$apt/sources.list";
	Dir::Etc::sourceparts "$apt/empty";
	Dir::Etc::preferences "$apt/preferences";
	Dir::Etc::preferencesparts "$apt/empty";
	APT::Default-Release "";
	Acquire::Languages "none";
	#clear APT::Update::Pre-Invoke;
	#clear APT::Update::Post-Invoke;
	#clear APT::Update::Post-Invoke-Success;
TEXT
chmod 755 "$apt" # for root, apt downloads as another user
get() {
	apt-get -c "$apt/config" "$@" >"$apt/log" 2>&1 || fail "apt-get $1 has failed:"$'\n'"$(tail -n 20 "$apt/log")"
}
get update --error-on=any

# extract unpacks the downloaded packages into root.
extract() {
	rm -rf -- "$root"
	mkdir -p "$root"
	for package in "$apt"/archives/*.deb; do dpkg-deb --extract "$package" "$root"; done
}

# unpack PACKAGE unpacks a package with its dependencies. It sets run to the text of a command
# that starts a program with the suite's loader and libraries, given the variable root.
unpack() {
	get install --download-only --no-install-recommends -y "$1"
	extract
	local libc libraries loader
	libc=$(cd "$root" && find . -name libc.so.6 -print -quit)
	libraries=$(dirname "${libc#./}")
	loader=$(cd "$root/$libraries" && find . -maxdepth 1 \( -name 'ld-linux*.so.*' -o -name 'ld64.so.*' \) -print -quit)
	# Older suites have libraries in both /lib and /usr/lib.
	run="\"\$root/$libraries/${loader#./}\" --library-path \"\$root/$libraries:\$root/usr/$libraries\""
}

# launcher PROGRAM PATTERN makes the target a script that runs a program in root, if the
# program's version matches the pattern.
launcher() {
	cat >"$target.new" <<-TEXT
		#!/bin/sh
		# exec keeps the process ID, so that signals reach the server.
		root=\$(dirname "\$0")/$(basename "$root")
		exec $run "\$root/$1" "\$@"
	TEXT
	chmod +x "$target.new"
	publish "$("$target.new" --version)" "$2"
}

# publish TEXT PATTERN renames target.new to the target, if the text about its version contains
# the pattern. So make never finds a target that is incomplete.
publish() {
	[[ $1 == *"$2"* ]] || fail "$suite has $1"
	rm -rf -- "$target"
	mv "$target.new" "$target"
}

unpack_redis() {
	unpack "$name-tools"
	# The server is the same program as this tool. The name under which it starts decides.
	ln -sf "$name-check-rdb" "$root/usr/bin/$name-server"
	launcher "usr/bin/$name-server" " v=$version."
}

unpack_pgbouncer() {
	unpack pgbouncer
	launcher usr/sbin/pgbouncer "PgBouncer $version."
}

# PostgreSQL's programs find each other and their data through the name under which they start.
# So a script takes the place of each, and the target is a link to that of the server.
unpack_postgresql() {
	unpack "postgresql-$version"
	local bin=usr/lib/postgresql/$version/bin program
	for program in "$root/$bin"/*; do
		mv "$program" "$program.real"
		cat >"$program" <<-TEXT
			#!/bin/sh
			self=\$(readlink -f "\$0")
			root=\${self%/$bin/*}
			exec $run --argv0 "\$self" "\$self.real" "\$@"
		TEXT
		chmod +x "$program"
	done
	ln -sfn "$(basename "$root")/$bin/postgres" "$target.new"
	publish "$("$target.new" --version)" "(PostgreSQL) $version."
}

# All dependencies of ZooKeeper's package are 250 MB, so this takes only what the server loads.
# zookeeper.jar must be last on the class path: its manifest adds the jars of this machine,
# which may have another version of ZooKeeper.
unpack_zookeeper() {
	local packages jar
	packages=$(apt-cache -c "$apt/config" depends --important libzookeeper-java libnetty-java |
		awk '$1 == "Depends:" && $2 ~ /^lib.*-java$/ { print $2 }' | sort -u)
	# shellcheck disable=SC2086 # a list of names
	(cd "$apt/archives" && get download libzookeeper-java $packages)
	extract
	rm -rf -- "$target.new"
	mkdir -p "$target.new/lib"
	cp "$root/usr/share/java/zookeeper.jar" "$target.new"
	for jar in zookeeper-jute commons-io jackson-{annotations,core,databind} metrics-core slf4j-{api,simple} snappy-java \
		netty-{buffer,codec,common,handler,resolver,transport,transport-native-epoll,transport-native-unix-common}; do
		cp "$root/usr/share/java/$jar.jar" "$target.new/lib"
	done
	rm -rf -- "$root"
	publish "version $(dpkg-deb --field "$apt"/archives/libzookeeper-java_*.deb Version)" "version $version."
}

case $name in
redis | valkey) unpack_redis ;;
pgbouncer | postgresql | zookeeper) "unpack_$name" ;;
*) fail "want redis, valkey, zookeeper, postgresql or pgbouncer" ;;
esac
