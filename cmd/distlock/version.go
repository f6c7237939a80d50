package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

// clientLibraries are the modules that talk to the servers.
var clientLibraries = []string{"github.com/redis/go-redis/v9", "github.com/go-zookeeper/zk", "go.etcd.io/etcd/client/v3", "github.com/jackc/pgx/v5"}

func runVersion(_ context.Context, env env, args []string) error {
	flags := flag.NewFlagSet("distlock version", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), "usage: distlock version [-json]\n\n"+
			"distlock version shows what this program was built from. distlock check shows the server's version.\n\n")
		flags.PrintDefaults()
	}
	asJSON := flags.Bool("json", false, "print JSON: version, go, system and libraries")
	if err := parse(env, flags, args); err != nil {
		return err
	}
	v := struct {
		Version   string            `json:"version"` // between releases, Go puts the commit into it
		Go        string            `json:"go"`
		System    string            `json:"system"`
		Libraries map[string]string `json:"libraries"`
	}{"(devel)", runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH, map[string]string{}}
	if build, ok := debug.ReadBuildInfo(); ok {
		v.Version = cmp.Or(build.Main.Version, v.Version)
		for _, m := range build.Deps {
			if slices.Contains(clientLibraries, m.Path) {
				v.Libraries[m.Path] = cmp.Or(m.Replace, m).Version
			}
		}
	}
	if *asJSON {
		return writeJSON(env.stdout, v)
	}
	lines := []string{fmt.Sprintf("distlock %s, %s, %s", v.Version, v.Go, v.System)}
	for _, path := range slices.Sorted(maps.Keys(v.Libraries)) {
		lines = append(lines, path+" "+v.Libraries[path])
	}
	_, err := fmt.Fprintln(env.stdout, strings.Join(lines, "\n"))
	return err
}
