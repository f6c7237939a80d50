package setup

import (
	"errors"
	"go/parser"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"example.com/distlock/bench/internal/results"
)

var packages = map[string]string{
	"memory": "membackend", "redis": "redisbackend", "redlock": "redlockbackend",
	"zookeeper": "zkbackend", "etcd": "etcdbackend",
}

// CountCode counts the code of a backend in its source files. It returns false if the
// source is not on this machine.
func CountCode(backend string) (c results.Code, ok bool) {
	return CountPackage(module + "/" + packages[backend])
}

// CountPackage is CountCode for the import path of a driver. It counts only the backends of this module: another
// package may hold more than a driver, or only a part of one.
func CountPackage(path string) (c results.Code, ok bool) {
	root, ok := sourceRoot()
	dir, ours := strings.CutPrefix(path, module+"/")
	if !ok || !ours || !strings.HasSuffix(dir, "backend") {
		return results.Code{}, false
	}
	return countCode(root, dir)
}

func countCode(root, dir string) (c results.Code, ok bool) {
	shared, err := addCode(&c, filepath.Join(root, dir), &c.Own)
	for i := 0; err == nil && i < len(shared); i++ { // the loop appends to shared
		var more []string
		more, err = addCode(&c, filepath.Join(root, "internal", shared[i]), &c.Shared)
		for _, m := range more {
			if !slices.Contains(shared, m) {
				shared = append(shared, m)
			}
		}
	}
	return c, err == nil && c.Own > 0
}

// sourceRoot returns the folder of the module that this program was built from. It
// returns false if the folder is not on this machine, or if -trimpath removed its name.
func sourceRoot() (root string, ok bool) {
	_, here, _, found := runtime.Caller(0)
	root = filepath.Join(filepath.Dir(here), "..", "..", "..") // from bench/internal/setup
	if !found || !filepath.IsAbs(root) {
		return "", false
	}
	info, err := os.Stat(root)
	return root, err == nil && info.IsDir()
}

const (
	module         = "example.com/distlock"
	internalPrefix = module + "/internal/"
)

// addCode adds the code in dir to c, and returns the internal packages that it imports.
func addCode(c *results.Code, dir string, goLines *int) (internals []string, err error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		src, err := os.ReadFile(filepath.Join(dir, f.Name()))
		switch {
		case f.IsDir() || strings.HasSuffix(f.Name(), "_test.go"):
			continue
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
		switch filepath.Ext(f.Name()) {
		case ".lua":
			c.Lua += luaLines(string(src))
		case ".go":
			*goLines += goCodeLines(src)
			file, err := parser.ParseFile(token.NewFileSet(), f.Name(), src, parser.ImportsOnly)
			if err != nil {
				return nil, err
			}
			for _, imp := range file.Imports {
				path, _ := strconv.Unquote(imp.Path.Value)
				if name, ok := strings.CutPrefix(path, internalPrefix); ok && !slices.Contains(internals, name) {
					internals = append(internals, name)
				}
			}
		}
	}
	return internals, nil
}

// goCodeLines counts the lines that contain a token or a part of one.
func goCodeLines(src []byte) int {
	set := token.NewFileSet()
	file := set.AddFile("", -1, len(src))
	var s scanner.Scanner
	s.Init(file, src, nil, 0) // 0: skip comments
	n, last := 0, 0
	for {
		pos, tok, lit := s.Scan()
		if tok == token.EOF {
			return n
		}
		if tok == token.SEMICOLON && lit == "\n" {
			continue // inserted by the scanner at a line's end
		}
		first := file.Line(pos)
		end := first + strings.Count(lit, "\n") // a raw string may span several lines
		n += end - max(first-1, last)
		if end > last {
			last = end
		}
	}
}

func luaLines(src string) (n int) {
	for line := range strings.Lines(src) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "--") {
			n++
		}
	}
	return n
}
