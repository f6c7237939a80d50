#!/usr/bin/env bash
# Unpacks Redis or Valkey from a Debian suite, and writes a script that runs it.
#
#	unpack-server.sh trixie valkey 8.1 /absolute/path/of/the/script
#
# It needs no root, installs nothing, and leaves the sources and package lists of this machine
# alone. apt downloads from this machine's Debian mirror and checks the signatures. The suite
# may be newer than this machine, so the server runs with the suite's libraries and loader.
set -euo pipefail
suite=$1 name=$2 version=$3 script=$4
root=$script.root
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
get install --download-only --no-install-recommends -y "$name-tools"

rm -rf -- "$root"
mkdir -p "$root"
for package in "$apt"/archives/*.deb; do dpkg-deb --extract "$package" "$root"; done
# The server is the same program as this tool. The name under which it starts decides.
ln -sf "$name-check-rdb" "$root/usr/bin/$name-server"
libc=$(cd "$root" && find . -name libc.so.6 -print -quit)
libraries=$(dirname "${libc#./}")
loader=$(cd "$root/$libraries" && find . -maxdepth 1 \( -name 'ld-linux*.so.*' -o -name 'ld64.so.*' \) -print -quit)

cat >"$script.new" <<-TEXT
	#!/bin/sh
	# exec keeps the process ID, so that signals reach the server.
	root=\$(dirname "\$0")/$(basename "$root")
	exec "\$root/$libraries/${loader#./}" --library-path "\$root/$libraries" "\$root/usr/bin/$name-server" "\$@"
TEXT
chmod +x "$script.new"
got=$("$script.new" --version)
[[ $got == *" v=$version."* ]] || fail "$suite has $got"
mv "$script.new" "$script"
