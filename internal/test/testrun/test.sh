#!/usr/bin/env bash
# test.sh PACKAGES [FLAG...] runs go test with gotestsum, whose path GOTESTSUM must contain.
# It never repeats a test: a broken lock may show in only one run of many.
set -euo pipefail

# By default, a program with the race detector sleeps for a second at its end, and spends much time on page faults.
export GORACE="atexit_sleep_ms=0 no_huge_pages_for_shadow=0 ${GORACE:-}"

read -rd '' -a packages <<<"${1:?no packages}" || true # it fails at the end of the input
events=$(mktemp)
trap 'rm -f -- "$events"' EXIT
status=0
red() { printf 'red: %s\n' "$1"; status=1; }

"$GOTESTSUM" --format standard-quiet --no-color --jsonfile "$events" \
	--raw-command -- "${GO:-go}" test -json "${@:2}" "${packages[@]}" || status=$?

# go test misses a data race in a child process that a test kills, and a -run that matches nothing.
if grep -q 'DATA RACE' "$events"; then red 'a data race'; fi
if ! grep -q '"Action":"pass".*"Test":' "$events"; then red 'no test has passed'; fi

# The summary counts the skipped tests, but not those that this system does not even compile.
test_files() {
	GOOS=$1 "${GO:-go}" list -e -f '{{range .TestGoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .XTestGoFiles}}{{$.Dir}}/{{println .}}{{end}}' "${packages[@]}" | sort
}
system=$("${GO:-go}" env GOOS)
if [[ $system != linux ]]; then
	comm -23 <(test_files linux) <(test_files "$system") | while read -r file; do
		echo "=== SKIP: $(grep -c '^func Test.*testing\.T)' "$file") tests in ${file#"$PWD"/}, which needs Linux"
	done | awk '{ print; n += $3 } END { if (n) print "DONE " n " more tests skipped, which are built only on Linux" }'
fi
exit "$status"
