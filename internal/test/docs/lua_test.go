package docs

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"example.com/distlock/internal/test/expect"
)

// A script is several Lua files joined together, so a file can use names that it does not declare. Its header lists them:
//
//	-- Needs before it:
//	--   redisnode/script.go  defaultLength, overlap
//	--   redisnode/time.lua   ms
//
// A file is named by its package, without the folder lua. A Go file stands for the Lua text that it adds.
var (
	luaHeader = regexp.MustCompile(`\A(?:--.*\n)*?-- Needs (?:nothing before it\.\n|before it:\n((?:--   .*\n)+))`)
	luaNeed   = regexp.MustCompile(`--   (\S+) +(.*)`)
)

// The test does not check the order of the files, since Redis fails a script that uses a name before its declaration.
func TestLuaHeaders(t *testing.T) {
	t.Parallel()
	sources := sourcesByPackage(t)
	for name, text := range sources {
		if path.Ext(name) != ".lua" {
			continue
		}
		header := luaHeader.FindStringSubmatch(text)
		if header == nil {
			t.Errorf(`%s: the first comment has neither "Needs before it:" nor "Needs nothing before it."`, name)
			continue
		}
		var listed []string
		for _, need := range luaNeed.FindAllStringSubmatch(header[1], -1) {
			file := need[1]
			for used := range strings.SplitSeq(need[2], ", ") {
				listed = append(listed, used)
				if !declaresForLua(sources[file], used) {
					t.Errorf("%s: %s does not declare %s", name, file, used)
				}
			}
		}
		slices.Sort(listed)
		if used := undeclaredNames(text); !slices.Equal(listed, used) {
			t.Errorf("%s: the header lists %v, but the code uses %v", name, listed, used)
		}
	}
}

// sourcesByPackage returns the Lua and Go files of the repository, by the names that they have in a header.
func sourcesByPackage(t *testing.T) map[string]string {
	files, sources := os.DirFS(root), make(map[string]string)
	expect.NoError(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Name() == ".cache", entry.Name() == ".git" && entry.IsDir():
			return fs.SkipDir
		case path.Ext(name) != ".lua" && path.Ext(name) != ".go":
			return nil
		}
		text, err := fs.ReadFile(files, name)
		pkg := path.Base(strings.TrimSuffix(path.Dir(name), "/lua"))
		sources[pkg+"/"+entry.Name()] = string(text)
		return err
	}))
	return sources
}

// declaresForLua reports whether a file declares name at the start of a Lua line or of a Go string. The parameters of a
// function count only in a Go string, which may put that function around other files.
func declaresForLua(file, name string) bool {
	const variable, wrapper = `(?:^|")local (?:function )?(?:\w+, )*`, `"local function \w+\((?:\w+, )*`
	return regexp.MustCompile(`(?m)(?:` + variable + `|` + wrapper + `)` + regexp.QuoteMeta(name) + `\b`).MatchString(file)
}

var (
	luaText         = regexp.MustCompile(`--.*|'[^'\n]*'`)      // a comment or a string
	luaField        = regexp.MustCompile(`\.\w+|[{,]\s*\w+ = `) // after a dot, or in a table
	luaName         = regexp.MustCompile(`\b[A-Za-z_]\w*`)
	luaDeclarations = []*regexp.Regexp{
		regexp.MustCompile(`\b(?:local function|local|for) (\w+(?:, \w+)*)`),
		regexp.MustCompile(`\bfunction[\w. ]*\((.*?)\)`),
	}

	luaBuiltIn = strings.Fields(`and break do else elseif end false for function if in local nil not or return then true while
		ARGV KEYS assert cjson ipairs math next pairs pcall redis string table tonumber type unpack`)
)

// undeclaredNames returns the sorted names that Lua code uses, but declares nowhere. It knows nothing of scopes.
func undeclaredNames(text string) []string {
	code := luaText.ReplaceAllString(text, "")
	names := make(map[string]bool)
	for _, name := range luaName.FindAllString(luaField.ReplaceAllString(code, " "), -1) {
		names[name] = true
	}
	for _, form := range luaDeclarations {
		for _, declaration := range form.FindAllStringSubmatch(code, -1) {
			for name := range strings.SplitSeq(declaration[1], ", ") {
				delete(names, name)
			}
		}
	}
	for _, name := range luaBuiltIn {
		delete(names, name)
	}
	return slices.Sorted(maps.Keys(names))
}
