package setup

import (
	"errors"
	"go/parser"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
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
func CountPackage(importPath string) (c results.Code, ok bool) {
	root, ok := sourceRoot()
	dir, ours := strings.CutPrefix(importPath, module+"/")
	if !ok || !ours || !strings.HasSuffix(dir, "backend") {
		return results.Code{}, false
	}
	c, err := countCode(os.DirFS(root), dir)
	return c, err == nil && c.Own > 0
}

// countCode counts the package in the folder backend, and all packages of the module that it adds to a
// program. Those that the root package needs are the same for all backends, and do not count.
func countCode(source fs.FS, backend string) (c results.Code, err error) {
	core, linked := map[string]size{}, map[string]size{}
	if err := errors.Join(addPackage(core, source, "."), addPackage(linked, source, backend)); err != nil {
		return c, err
	}
	for dir, s := range linked {
		if _, common := core[dir]; common {
			continue
		}
		c.Lua += s.luaLines
		if strings.HasPrefix(dir+"/", backend+"/") {
			c.Own += s.goLines
		} else {
			c.Shared += s.goLines
		}
	}
	return c, nil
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

const module = "example.com/distlock"

// A size is that of one package.
type size struct{ goLines, luaLines int }

// addPackage adds the package in dir to sizes, with the packages of the module that it depends on.
func addPackage(sizes map[string]size, source fs.FS, dir string) error {
	if _, added := sizes[dir]; added {
		return nil
	}
	s, imports, err := readPackage(source, dir)
	sizes[dir] = s
	for _, imported := range imports {
		if rest, ours := strings.CutPrefix(imported, module+"/"); ours && err == nil {
			err = addPackage(sizes, source, rest)
		}
	}
	return err
}

// readPackage reads the files in dir, and the scripts in its subfolder lua.
func readPackage(source fs.FS, dir string) (s size, imports []string, err error) {
	for _, pattern := range []string{"*.go", "*.lua", "lua/*.lua"} {
		names, _ := fs.Glob(source, path.Join(dir, pattern)) // the patterns are valid
		for _, name := range names {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}
			src, err := fs.ReadFile(source, name)
			if err != nil {
				return s, nil, err
			}
			if path.Ext(name) == ".lua" {
				s.luaLines += luaLines(string(src))
				continue
			}
			s.goLines += goCodeLines(src)
			file, err := parser.ParseFile(token.NewFileSet(), name, src, parser.ImportsOnly)
			if err != nil {
				return s, nil, err
			}
			for _, spec := range file.Imports {
				imports = append(imports, strings.Trim(spec.Path.Value, `"`))
			}
		}
	}
	return s, imports, nil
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
