#!/usr/bin/env bash
# test.sh PACKAGES [FLAG...] runs go test with gotestsum. It repeats each failed test
# alone, at most twice. If the test then passes, the run succeeds and lists it as flaky at
# the end. GOTESTSUM must contain the path of gotestsum.
set -euo pipefail

# The run fails if a test prints one of these texts, even if the test passes later: a broken
# lock is never flaky. The checks of locks print these texts. A test that passes must not.
never='two holders at once|tokens out of order|lost update|DATA RACE|worker process crashed'

# By default, a program with the race detector sleeps for a second at its end.
export GORACE="atexit_sleep_ms=0 ${GORACE:-}"

export PACKAGES=${1:?no packages} FLAGS=${*:2}
dir=$(mktemp -d)
trap 'rm -rf -- "$dir"' EXIT
status=0
red() { printf 'red: %s\n' "$1"; status=1; }
count() { grep -cE "$1" "$dir/json" || true; }

# To repeat a test, gotestsum appends the test and its package to this command. A repeated
# run needs -count=1, so that go test does not use a cached result. The first run may use
# the cache.
"$GOTESTSUM" --format standard-quiet --no-color --jsonfile "$dir/json" \
	--rerun-fails=2 --rerun-fails-report "$dir/reruns" --raw-command -- bash -c '
		if (($#)); then set -- -count=1 "$@"; else set -- $PACKAGES; fi
		exec "${GO:-go}" test -json $FLAGS "$@"' go-test || status=$?
touch "$dir/json" "$dir/reruns"

while read -r text; do red "$text (never flaky)"; done < <(grep -oE "$never" "$dir/json" | sort -u)

# Panics, timeouts, goroutine leaks and exits are never flaky either. go test prints
# "FAIL <package>" for each of them and for failed tests, but "FAIL" alone only for failed
# tests. So the counts differ if a package failed for another reason.
package='"Package":"[^"]*","Output":"FAIL'
if (($(count "$package\\\\n") != $(count "$package\\\\t"))); then red 'a package failed outside of its tests'; fi
if (($(count '"Action":"pass".*"Test":') == 0)); then red 'no test has passed'; fi

while read -r test runs _ failures _; do
	if ((runs > failures)); then echo "flaky: ${test%:}"; else red "${test%:} has not passed since it failed"; fi
done <"$dir/reruns"
exit "$status"
