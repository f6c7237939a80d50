#!/usr/bin/env bash
# Changes the version of etcd that the testbed builds and pulls.
#
#	update.sh 3.7.5
#
# The files of the module end in .txt. A folder with a go.mod could not be embedded, and
# would be missing from the zip that go install downloads.
set -euo pipefail
version=${1:?usage: update.sh VERSION} go=${GO:-go}
here=$(cd "$(dirname "$0")" && pwd)

module=$(mktemp -d)
trap 'rm -rf -- "$module"' EXIT
cd "$module"
for file in go.mod go.sum main.go; do cp "$here/$file.txt" "$file"; done
GOWORK=off "$go" get "go.etcd.io/etcd/server/v3@v$version"
GOWORK=off "$go" mod tidy
sed "s/^etcd=.*/etcd=$version/" "$here/../images/versions" >versions
for file in go.mod go.sum; do cp "$file" "$here/$file.txt"; done
cp versions "$here/../images/versions"
