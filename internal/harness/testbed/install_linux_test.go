//go:build install

package testbed

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/client"
)

const module = "example.com/distlock"

// The command must run the comparison without its source.
func TestInstalledCommand(t *testing.T) {
	for name, install := range map[string]func(*testing.T){"module zip": installFromZip, "git URL": installFromGit} {
		t.Run(name, func(t *testing.T) {
			bin := t.TempDir()
			t.Setenv("GOBIN", bin)
			t.Setenv("GOWORK", "off")
			install(t)

			keepGoCache(t)
			t.Setenv("XDG_CACHE_HOME", t.TempDir())
			t.Setenv("DISTLOCK_TESTBED", "processes")
			t.Setenv("DISTLOCK_ETCD_BINARY", "")
			out := run(t, t.TempDir(), filepath.Join(bin, "distlock"), "bench", "-short", "-backends", "redis,etcd", "-workloads", "alone")
			t.Log(out)
			if !strings.Contains(out, kindEtcd.version()) {
				t.Error("the report does not name the version of etcd")
			}
		})
	}
}

// installFromZip installs the working tree through a module proxy, and removes it from the
// module cache.
func installFromZip(t *testing.T) {
	version := fmt.Sprintf("v0.0.1-test%d", time.Now().UnixNano())
	files := workingTree(t)
	var nested []string
	for name := range files {
		if dir, file := path.Split(name); file == "go.mod" && dir != "" {
			nested = append(nested, dir)
		}
	}
	var zipped bytes.Buffer
	w := zip.NewWriter(&zipped)
	for name, data := range files {
		if !slices.ContainsFunc(nested, func(dir string) bool { return strings.HasPrefix(name, dir) }) {
			f, err := w.Create(module + "@" + version + "/" + name)
			check(t, err)
			_, err = f.Write(data)
			check(t, err)
		}
	}
	check(t, w.Close())
	proxy := t.TempDir()
	writeTree(t, filepath.Join(proxy, module, "@v"), map[string][]byte{
		"list":            []byte(version),
		version + ".info": fmt.Appendf(nil, `{"Version":%q}`, version),
		version + ".mod":  files["go.mod"],
		version + ".zip":  zipped.Bytes(),
	})

	// The dependencies come from the module cache, where go.sum has checked them.
	run(t, "../../..", "go", "mod", "download")
	cache := run(t, ".", "go", "env", "GOMODCACHE")
	downloads := filepath.Join(cache, "cache", "download")
	defer func() {
		left, _ := filepath.Glob(filepath.Join(downloads, module, "@v", version+".*"))
		for _, name := range append(left, filepath.Join(downloads, module, "@v", "list"), filepath.Join(cache, module+"@"+version)) {
			check(t, os.RemoveAll(name))
		}
	}()
	run(t, t.TempDir(), "env", "GOPROXY=file://"+proxy+",file://"+downloads, "GONOPROXY=none", "GOSUMDB=off",
		"go", "install", "-modcacherw", module+"/cmd/distlock@"+version)
}

// installFromGit installs a clone of the working tree, and removes the clone.
func installFromGit(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "GIT_") {
			t.Setenv(name, "") // in a hook, GIT_DIR would lead to the real repository
			check(t, os.Unsetenv(name))
		}
	}
	dir := t.TempDir()
	origin := filepath.Join(dir, "origin")
	writeTree(t, origin, workingTree(t))
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	run(t, origin, "git", "init")
	run(t, origin, "git", "add", ".")
	run(t, origin, "git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "test")
	run(t, dir, "git", "clone", "file://"+origin, "clone")
	run(t, filepath.Join(dir, "clone"), "go", "install", "-trimpath", "./cmd/distlock")
	check(t, os.RemoveAll(dir))
}

// workingTree returns the files that git does not ignore, by their paths.
func workingTree(t *testing.T) map[string][]byte {
	files := make(map[string][]byte)
	for name := range strings.SplitSeq(run(t, "../../..", "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"), "\x00") {
		if data, err := os.ReadFile(filepath.Join("../../..", name)); err == nil { // not deleted
			files[name] = data
		}
	}
	return files
}

func writeTree(t *testing.T, dir string, files map[string][]byte) {
	for name, data := range files {
		name = filepath.Join(dir, name)
		check(t, os.MkdirAll(filepath.Dir(name), 0o755))
		check(t, os.WriteFile(name, data, 0o644))
	}
}

// keepGoCache keeps the build cache in place when XDG_CACHE_HOME changes.
func keepGoCache(t *testing.T) { t.Setenv("GOCACHE", run(t, ".", "go", "env", "GOCACHE")) }

// run runs a program that must succeed, and returns its standard output.
func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	var errOut strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, &errOut
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &errOut)
	}
	return strings.TrimSpace(string(out))
}

// This test needs debootstrap. It builds the images under other names, and removes them.
func TestImagesFromNothing(t *testing.T) {
	var log strings.Builder
	keepGoCache(t)
	cfg := withoutImages(t, &log)
	t.Chdir(t.TempDir())
	docker, err := connectEngine(t.Context())
	check(t, err)
	defer docker.Close()
	defer func() {
		for _, name := range []string{"redis", "zookeeper", "etcd", "postgres"} {
			docker.ImageRemove(context.Background(), cfg.imagePrefix+name+":"+version(name), client.ImageRemoveOptions{PruneChildren: true})
		}
		docker.ImageRemove(context.Background(), cfg.imagePrefix+"base:"+version("debian"), client.ImageRemoveOptions{PruneChildren: true})
	}()

	b, err := Open(t.Context(), cfg)
	t.Log(&log)
	check(t, err)
	defer b.Close()
	if b.Provider() != "containers" {
		t.Fatalf("the provider is %s", b.Provider())
	}
	checkWidth(t, log.String())
	_, err = b.Redis(t.Context())
	check(t, err)
	_, err = b.ZooKeeper(t.Context(), 1)
	check(t, err)
	_, err = b.Etcd(t.Context(), 1)
	check(t, err)

	if store := (&imageStore{docker: docker.Client, cfg: cfg}); store.has(t.Context(), store.local(kindPostgres)) {
		t.Error("the image of PostgreSQL was built, although nothing needs it")
	}

	check(t, BuildImages(t.Context(), cfg, false))
	cfg.PostgresImage = true
	withPostgres, err := Open(t.Context(), cfg)
	check(t, err)
	defer withPostgres.Close()
	g, err := withPostgres.postgres(t.Context(), options{})
	check(t, err)
	if _, ok := g.servers[0].inst.(*ctr); !ok {
		t.Error("PostgreSQL does not run in a container")
	}

	log.Reset()
	check(t, BuildImages(t.Context(), cfg, false))
	if log.Len() > 0 {
		t.Errorf("existing images were built again:\n%s", &log)
	}
}
