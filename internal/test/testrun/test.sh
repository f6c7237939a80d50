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
exit "$status"
