#!/usr/bin/env bash
# Builds another version of etcd than the one in go.mod.txt, or etcdutl.
#
#	build.sh 3.6.5 /absolute/path/of/the/binary [etcdutl]
#
# etcd's modules have replace directives, so go install refuses them.
set -euo pipefail
version=$1 binary=$2 part=${3:-server} go=${GO:-go}

module=$(mktemp -d)
trap 'rm -rf -- "$module"' EXIT
package=go.etcd.io/etcd/$part/v3
printf 'module etcdserver\n\nrequire %s v%s\n' "$package" "$version" >"$module/go.mod"
if [[ $part == server ]]; then
	cp "$(dirname "$0")/main.go.txt" "$module/main.go"
	package=.
fi
cd "$module"
CGO_ENABLED=0 GOWORK=off "$go" build -mod=mod -trimpath -buildvcs=false -ldflags='-s -w' -o "$binary" "$package"
