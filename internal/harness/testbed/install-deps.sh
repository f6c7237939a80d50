#!/usr/bin/env bash
# install-deps.sh servers|redis|postgres|mariadb|haproxy|nutcracker|cc|browser|debootstrap installs these programs
# if they are missing, on Debian and Ubuntu. The servers are Redis and ZooKeeper. On other systems
# it prints what to install. It leaves the services that were installed before alone.
set -euo pipefail

say() { printf 'deps: %s\n' "$*"; }

packages=()
need() { packages+=("$1"); }

case ${1:-} in
debootstrap)
	PATH=$PATH:/usr/sbin command -v debootstrap >/dev/null || need debootstrap
	# The build runs debootstrap with sudo -n, so ask for the password here.
	if [ "$(id -u)" != 0 ] && command -v sudo >/dev/null; then sudo -n true 2>/dev/null || sudo -v; fi
	;;
browser)
	# Only Linux runs the tests of the demo's page.
	[ "$(uname)" != Linux ] || command -v chromium chromium-browser google-chrome >/dev/null || need chromium
	;;
servers)
	command -v redis-server >/dev/null || need redis-server
	if [ -z "${JAVA_HOME:-}" ]; then command -v java >/dev/null || need default-jre-headless; fi
	if [ -z "${DISTLOCK_ZOOKEEPER_CLASSPATH:-}" ] && [ -z "${ZOOKEEPER_HOME:-}" ]; then
		found=
		for jar in /usr/share/java/zookeeper.jar /opt/homebrew/opt/zookeeper/libexec/lib/zookeeper-*.jar \
			/usr/local/opt/zookeeper/libexec/lib/zookeeper-*.jar /opt/zookeeper/lib/zookeeper-*.jar; do
			if [ -e "$jar" ]; then found=$jar; fi
		done
		[ -n "$found" ] || need libzookeeper-java # the package zookeeper would also install Java's desktop libraries
	fi
	;;
redis)
	command -v redis-server >/dev/null || need redis-server
	;;
postgres)
	ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || command -v initdb >/dev/null || need postgresql
	PATH=$PATH:/usr/sbin command -v pgbouncer >/dev/null || need pgbouncer
	command -v pgrep >/dev/null || need procps
	;;
mariadb)
	# This package has the server without a service. apt would remove an installed MySQL for it.
	if ! PATH=$PATH:/usr/sbin command -v mariadbd >/dev/null; then
		if PATH=$PATH:/usr/sbin command -v mysqld >/dev/null; then
			say "MariaDB would replace the installed MySQL, so the tests use MySQL"
		else
			need mariadb-server-core
		fi
	fi
	;;
haproxy | nutcracker)
	PATH=$PATH:/usr/sbin command -v "$1" >/dev/null || need "$1"
	;;
cc)
	cc=$(go env CC)
	if ! command -v "${cc%% *}" >/dev/null || ! printf '#include <stdlib.h>\nint main(void){return 0;}\n' | $cc -x c -o /dev/null - 2>/dev/null; then
		need gcc
		need libc6-dev
	fi
	;;
*)
	say "want servers, redis, postgres, mariadb, haproxy, nutcracker, cc, browser or debootstrap" >&2
	exit 2
	;;
esac

if [ ${#packages[@]} = 0 ]; then exit 0; fi

if ! command -v apt-get >/dev/null; then
	cat >&2 <<-TEXT
	deps: missing Debian packages: ${packages[*]}
	deps: this system has no apt-get; install them yourself. The names mean:
	  redis-server          Redis 6.2 or newer (macOS: brew install redis)
	  libzookeeper-java     ZooKeeper 3.5 or newer (macOS: brew install zookeeper),
	                        or an unpacked release with its folder in ZOOKEEPER_HOME
	  default-jre-headless  Java 11 or newer, in PATH or JAVA_HOME
	  postgresql            PostgreSQL 15 or newer, with initdb in PATH (macOS: brew install postgresql)
	  pgbouncer             PgBouncer 1.18 or newer (macOS: brew install pgbouncer)
	  procps                pgrep and ps
	  mariadb-server-core   MariaDB 10.5 or newer, with mariadbd in PATH (macOS: brew install mariadb)
	  gcc, libc6-dev        a C compiler for the race detector (macOS: xcode-select --install)
	  haproxy, nutcracker   only needed for the tests of deployments
	  chromium              only needed for the tests of the demo's page
	  debootstrap           only needed to build the container images
	TEXT
	exit 1
fi

sudo=
if [ "$(id -u)" != 0 ]; then
	command -v sudo >/dev/null || { say "run as root: apt-get install ${packages[*]}" >&2; exit 1; }
	sudo=sudo
fi
say "installing ${packages[*]}"
log=$(mktemp)
# This file keeps the package postgresql from creating a database cluster and starting it.
no_cluster=/etc/postgresql-common/createcluster.d/distlock.conf
cleanup() {
	rm -f "$log"
	if [ -e "$no_cluster" ]; then
		$sudo rm -f "$no_cluster"
		$sudo rmdir --ignore-fail-on-non-empty "${no_cluster%/*}"
	fi
}
trap cleanup EXIT
if [[ " ${packages[*]} " == *" postgresql "* ]]; then
	$sudo mkdir -p "${no_cluster%/*}"
	echo "create_main_cluster = false" | $sudo tee "$no_cluster" >/dev/null
fi
had_postgres_service=$(ls /etc/init.d/postgresql 2>/dev/null || true)
install() {
	$sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${packages[@]}" >"$log" 2>&1
}
# If the installation fails, the package lists may be old or missing: update them and try
# again.
install || { $sudo apt-get update >"$log" 2>&1 && install; } || { tail -n 20 "$log" >&2; exit 1; }
for package in "${packages[@]}"; do
	case $package in
	haproxy | nutcracker | pgbouncer)
		# The package starts a service, now and at each boot. The tests start their own proxy.
		$sudo /usr/sbin/update-rc.d "$package" disable
		$sudo /usr/sbin/service "$package" stop >/dev/null
		;;
	esac
done
if [[ $1 == postgres && -z $had_postgres_service && -e /etc/init.d/postgresql ]]; then
	$sudo /usr/sbin/update-rc.d postgresql disable
	$sudo /usr/sbin/service postgresql stop >/dev/null
fi
say "done"
