# Writes a minimal Debian system to standard output, as a tar archive. It runs as root:
#
#	sh base.sh /path/of/debootstrap RELEASE
#
# It gives up when its standard input ends, since the caller may not send signals to root's
# processes.
set -eu
debootstrap=$1 release=$2
umask 022 # the servers do not run as root

# On Debian, use the mirror of this machine. Elsewhere, debootstrap uses its default.
mirror=$(
	. /etc/os-release && [ "${ID:-}" = debian ] &&
		apt-get indextargets --format '$(REPO_URI) $(CODENAME) $(COMPONENT)' 'Created-By: Packages' |
		awk -v release="${VERSION_CODENAME:-}" '$2 == release && $3 == "main" { print $1; exit }'
) || true

# /tmp is often mounted with nodev, which debootstrap refuses.
dir=$(mktemp -d /var/tmp/distlock-base.XXXXXX)
trap 'rm -rf --one-file-system -- "$dir"' EXIT

# timeout 0 sets no limit. It passes a signal on to all processes of debootstrap.
timeout 0 "$debootstrap" --variant=minbase "$release" "$dir/base" ${mirror:+"$mirror"} >&2 &
job=$!
trap '' HUP INT TERM # stay to remove the directory
exec 3<&0
{ read -r _ || kill "$job"; } <&3 >/dev/null 2>&1 &
watcher=$!
status=0
wait "$job" || status=$?
kill -KILL "$watcher" 2>/dev/null || true
[ "$status" = 0 ] && tar -C "$dir/base" -c .
