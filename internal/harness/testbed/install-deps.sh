#!/usr/bin/env bash
# install-deps.sh NAME... checks the programs that the names stand for. On Debian and Ubuntu, it installs the
# missing ones. Elsewhere, it names all of them, and the command that installs them.
#
# It must run on macOS's bash 3.2, and look for programs where the testbed does.
set -euo pipefail

root= # the tests put a made-up system here
PATH=$PATH:$root/usr/sbin
names=("${@:-}")

say() { printf 'deps: %s\n' "$*"; }
has() { command -v "$1" >/dev/null; }

if [ -e "$root/etc/debian_version" ]; then column=1 installer='apt-get install'
elif [ "$(uname)" = Darwin ]; then column=2 installer='brew install'
elif has dnf; then column=3 installer='sudo dnf install'
elif has pacman; then column=4 installer='sudo pacman -S --needed'
elif has zypper; then column=5 installer='sudo zypper install'
else column=0 installer=
fi

# need WHY APT BREW DNF PACMAN ZYPPER notes a missing program, and its packages on each system. "" stands for none.
need() {
	problem "$1"
	shift "$column"
	if [[ $column != 0 && -n $1 ]]; then packages+=" $1"; fi
}
problem() { problems+="  $1"$'\n'; }

# at_least WHAT OLDEST SOURCE PROGRAM notes a program that is too old. The system's package would be no newer.
at_least() {
	local text
	if ! text=$("$4" --version 2>&1); then
		problem "$4 does not run: ${text%%$'\n'*}"
	elif [[ $text =~ ([0-9]+)\.([0-9]+) ]] && ((BASH_REMATCH[1] * 100 + BASH_REMATCH[2] < ${2%.*} * 100 + ${2#*.})); then
		problem "$1 ${BASH_REMATCH[0]} is older than $2: get a newer one from $3"
	fi
}

check_redis() {
	if has redis-server; then
		at_least Redis "$1" 'https://redis.io/downloads' redis-server
	else
		need 'Redis: redis-server is not in PATH' redis-server redis redis valkey redis
	fi
}

# macOS always has a java in PATH, which only says that there is none.
check_java() {
	local java text why='java is not in PATH'
	for java in ${JAVA_HOME:+"$JAVA_HOME/bin/java"} java "$root"/{opt/homebrew,usr/local}/opt/openjdk/bin/java; do
		has "$java" || continue
		if text=$("$java" -version 2>&1); then return; fi
		why="$(command -v "$java") does not run Java: ${text%%$'\n'*}"
	done
	need "Java: $why" default-jre-headless openjdk java-headless jre-openjdk-headless java-headless
}

check_zookeeper() {
	local jar old= cure='unpack a release from https://zookeeper.apache.org/releases.html, and set ZOOKEEPER_HOME to its folder'
	check_java
	[ -z "${DISTLOCK_ZOOKEEPER_CLASSPATH:-}" ] || return 0
	for jar in "$root/usr/share/java/zookeeper.jar" ${ZOOKEEPER_HOME:+"$ZOOKEEPER_HOME"/lib/zookeeper*.jar} \
		"$root"/{{opt/homebrew,usr/local}/opt/zookeeper/libexec,opt/zookeeper}/lib/zookeeper*.jar; do
		# A jar has the names of its classes as plain text. This one came with 3.5.
		if LC_ALL=C grep -qs server/ContainerManager.class "$jar"; then return; fi
		if [ -e "$jar" ]; then old=$jar; fi
	done
	if [ -n "$old" ]; then
		problem "ZooKeeper: $old is older than 3.5: $cure"
	elif ((column == 1 || column == 2)); then
		# Debian's package zookeeper would also install Java's desktop libraries.
		need 'ZooKeeper: its jars were not found' libzookeeper-java zookeeper
	else
		problem "ZooKeeper: its jars were not found: $cure"
	fi
}

check_postgres() {
	local initdb source=https://www.postgresql.org/download
	if initdb=$(command -v initdb || ls "$root"/usr/lib/postgresql/[1-9][0-9]/bin/initdb 2>/dev/null); then
		at_least PostgreSQL 15.0 "$source" "${initdb##*$'\n'}"
	else
		need 'PostgreSQL: initdb is not in PATH' postgresql postgresql@18 postgresql-server postgresql postgresql-server
	fi
	if has pgbouncer; then
		at_least PgBouncer 1.18 "$source" pgbouncer
	else
		need 'PgBouncer: pgbouncer is not in PATH' pgbouncer pgbouncer pgbouncer pgbouncer pgbouncer
	fi
	{ has pgrep && has ps; } || need 'pgrep or ps is not in PATH' procps '' procps-ng procps-ng procps
}

check_cc() {
	local cc
	cc=$(go env CC)
	if printf '#include <stdlib.h>\nint main(void){return 0;}\n' | $cc -x c -o /dev/null - 2>/dev/null; then return; fi
	if ((column == 2)); then
		problem 'no C compiler works: run xcode-select --install'
	else
		need 'no C compiler works' 'gcc libc6-dev' '' gcc gcc gcc
	fi
}

# check sets problems to a line for each program that is missing or too old, and packages to those that would help.
check() {
	local name
	problems= packages=
	for name in "${names[@]}"; do
		case $name in
		servers) check_redis 7.0; check_zookeeper ;; # the tests start a Cluster with the setting cluster-port
		redis) check_redis 6.0 ;;
		zookeeper | postgres | cc) "check_$name" ;;
		mariadb)
			# Debian's package has the server without a service. apt would remove an installed MySQL for it.
			has mariadbd || has mysqld ||
				need 'MariaDB: mariadbd is not in PATH' mariadb-server-core mariadb mariadb-server mariadb mariadb
			;;
		logback)
			# Elsewhere, ZooKeeper is a release of Apache, which includes it.
			((column != 1)) || [ -e "$root/usr/share/java/logback-classic.jar" ] || need 'Logback: its jars were not found' liblogback-java
			;;
		browser)
			# Only Linux runs the tests of the demo's page.
			[ "$(uname)" != Linux ] || has chromium || has chromium-browser || has google-chrome ||
				need 'Chromium: chromium is not in PATH' chromium '' chromium chromium chromium
			;;
		haproxy | nutcracker | debootstrap) has "$name" || need "$name is not in PATH" "$name" "$name" "$name" "$name" "$name" ;;
		*)
			say "want servers, redis, zookeeper, postgres, mariadb, logback, haproxy, nutcracker, cc, browser or debootstrap" >&2
			exit 2
			;;
		esac
	done
}

installed() { dpkg-query -W -f '${db:Status-Status} ${binary:Package}\n' | awk '$1 !~ /^(not-installed|config-files)$/ { print $2 }'; }

# Debian starts the services of a new package, now and at each boot. The tests start their own servers.
turn_off_new_services() {
	local package file
	for package in $(installed | grep -vxF "$before"); do
		for file in $(dpkg-query -L "$package"); do
			case $file in
			/etc/init.d/*)
				$sudo "$root/usr/sbin/update-rc.d" "${file##*/}" disable && $sudo "$root/usr/sbin/service" "${file##*/}" stop
				;;
			*/systemd/system/*@* | */systemd/system/*/*) ;; # templates and links
			*/systemd/system/*.service | */systemd/system/*.socket | */systemd/system/*.timer)
				[ ! -d "$root/run/systemd/system" ] || $sudo systemctl disable --now "${file##*/}"
				;;
			esac >"$log" 2>&1 || say "cannot turn off the service ${file##*/}: $(tail -n 1 "$log")" >&2
		done
	done
}

# This file keeps the package postgresql from creating a database cluster and starting it.
no_cluster=$root/etc/postgresql-common/createcluster.d/distlock.conf

# cleanup also runs after a failure, which may have left some of the packages installed.
cleanup() {
	turn_off_new_services
	rm -f "$log"
	if [ -e "$no_cluster" ]; then
		$sudo rm -f "$no_cluster"
		$sudo rmdir --ignore-fail-on-non-empty "${no_cluster%/*}"
	fi
}

apt_install() { $sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $packages >"$log" 2>&1; }

install() {
	say "installing$packages"
	log=$(mktemp) before=$(installed)
	trap cleanup EXIT
	if [[ "$packages " == *" postgresql "* ]]; then
		$sudo mkdir -p "${no_cluster%/*}"
		echo "create_main_cluster = false" | $sudo tee "$no_cluster" >/dev/null
	fi
	# If the installation fails, the package lists may be old or missing: update them and try
	# again.
	apt_install || { $sudo apt-get update >"$log" 2>&1 && apt_install; } || { tail -n 20 "$log" >&2; exit 1; }
	say "done"
}

sudo=
if [ "$(id -u)" != 0 ]; then sudo=sudo; fi
# The build of the images runs debootstrap with sudo -n, so ask for the password here.
if [[ -n $sudo && " ${names[*]} " == *" debootstrap "* ]] && has sudo; then sudo -n true 2>/dev/null || sudo -v; fi

check
if [[ $column == 1 && -n $packages ]] && { [ -z "$sudo" ] || has sudo; }; then
	install
	check # the new packages may be too old
fi
[ -n "$problems" ] || exit 0

printf 'deps: these programs are missing or too old:\n%s' "$problems" >&2
# Homebrew keeps PostgreSQL out of PATH.
if [[ $packages == *postgresql@18* ]]; then packages+=' && brew link --force postgresql@18'; fi
if [[ $column == 1 && -n $packages ]]; then
	say "run as root: $installer$packages" >&2
elif [ -n "$packages" ]; then
	say "run: $installer$packages" >&2
fi
exit 1
