package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

var all = slices.Concat(core, quarantineCore, doAll, work, redis, redlock, zookeeper, etcd, postgres, memory, sharing, holds, fence)

// A mutant is a bug, and the test that must catch it.
type mutant struct {
	name  string // area/what-goes-wrong
	bug   string // one sentence
	pkg   string // directory of the test, such as "./redisbackend"
	test  string // full name of a test or subtest
	edits []edit
}

// An edit replaces text in a Go file, or in a file that Go embeds.
type edit struct {
	file     string // from the root of the module
	old, new string // old must occur exactly once
}

// apply returns the changed files by their absolute paths. root is the root of the module.
func (m mutant) apply(root string) (map[string]string, error) {
	files := make(map[string]string)
	for _, e := range m.edits {
		path, err := filepath.Abs(filepath.Join(root, e.file))
		if err != nil {
			return nil, err
		}
		text, ok := files[path]
		if !ok {
			data, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			text = string(data)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return nil, fmt.Errorf("%s has this text %d times, want once:\n%s", e.file, n, e.old)
		}
		files[path] = strings.Replace(text, e.old, e.new, 1)
	}
	return files, nil
}

// writeOverlay writes a file for the flag -overlay of the go command. The changed files go into
// the directory path + ".d".
func (m mutant) writeOverlay(root, path string) error {
	files, err := m.apply(root)
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(path + ".d")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	replace := make(map[string]string)
	for original, text := range files {
		// The suffix keeps the go command from taking dir for a package.
		changed := filepath.Join(dir, fmt.Sprintf("%d-%s.txt", len(replace), filepath.Base(original)))
		replace[original] = changed
		if err := os.WriteFile(changed, []byte(text), 0o666); err != nil {
			return err
		}
	}
	data, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o666)
}
