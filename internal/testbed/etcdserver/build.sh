#!/usr/bin/env bash
# Builds another version of etcd than the one in go.mod.txt.
#
#	build.sh 3.6.5 /absolute/path/of/the/binary
#
# etcd's module has replace directives, so go install refuses it.
set -euo pipefail
version=$1 binary=$2 go=${GO:-go}

module=$(mktemp -d)
trap 'rm -rf -- "$module"' EXIT
cp "$(dirname "$0")/main.go.txt" "$module/main.go"
cd "$module"
printf 'module etcdserver\n\nrequire go.etcd.io/etcd/server/v3 v%s\n' "$version" >go.mod
CGO_ENABLED=0 GOWORK=off "$go" build -mod=mod -trimpath -buildvcs=false -ldflags='-s -w' -o "$binary" .
