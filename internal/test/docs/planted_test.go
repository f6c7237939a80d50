package docs

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

// planted returns a small repository without faults, but with text as the named file. In text, ´
// stands for a backtick.
func planted(name, text string) fstest.MapFS {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"README.md":            "[near](docs/near.md) [how](docs/CONTRIBUTING.md)",
		"docs/CONTRIBUTING.md": "",
		"CHANGELOG.md":         "",
		"Makefile":             "X := 1\ninclude more.mk\n.PHONY: gone\ntest lint: cc ## help\n\techo: x\n",
		"more.mk":              "included:\n",
		"cmd/tool/main.go":     "package main",
		"docs/a b.png":         "",
		"docs/far.md":          "# Far",
		"docs/near.md": "# Near\n[far](far.md)\n## Twice\n## Twice\n## What `make test` does, *really*? ##\n" +
			"## A [link](far.md) & _more_ `_x_` snake_case\nGröße\n---\n<a name=\"custom\"></a>\n```sh\n# comment\n```\n",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	files[name] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(text, "´", "`"))}
	return files
}

func TestPlantedFaults(t *testing.T) {
	const page = "CHANGELOG.md"
	for _, tt := range []struct{ file, text, want string }{ // want is a part of the only fault
		{page, "[a](docs) [b](docs/near.md 'title') ![c](docs/a%20b.png) [d](<docs/a b.png>) [e](/cmd/) [f](Makefile#L1)", ""},
		{page, "[a](cmd/tool/main.go)", "links to the source file"},
		{"docs/CONTRIBUTING.md", "[a](../cmd/tool/main.go)", ""},
		{page, "[a](https://example.com/gone.md#x) [b](mailto:a@example.com)", ""},
		{page, "\n[a](gone.md)", "CHANGELOG.md:2: gone.md does not exist"},
		{page, "![a](gone.png)", "gone.png does not"},
		{page, "[![a](docs/a%20b.png)](gone.md)", "gone.md does not"},
		{page, "[a\nb](gone.md)", ":2: gone.md does not"},
		{page, "[a](\ngone.md)", ":2: gone.md does not"},
		{page, "[´a´](gone.md)", "gone.md does not"},
		{page, "[a]: gone.md", "gone.md does not"},
		{page, `<img alt="a" src="gone.png">`, "gone.png does not"},
		{page, "[a](../README.md)", "../README.md does not"},
		{"docs/far.md", "[a](README.md)", "docs/README.md does not"},

		{page, "´[a](gone)´ ´´ ´ [a](gone) ´´ ´x\n[a](gone)´ \\[a](gone) <!-- [a](gone) -->", ""},
		{page, "´´´\n[a](gone)\n´´´\n~~~\n´´´\n[a](gone)\n~~~\n´´´´\n´´´\n[a](gone)\n´´´´\n\n    [a](gone)", ""},
		{page, "´´´\nx\n´´´\n[a](gone)", ":4: gone does not"},
		{page, "a ´ b\n\n[a](gone) ´", ":3: gone does not"},
		{page, "| ´ |\n| [a](gone) ´ |", ":2: gone does not"},
		{page, "- item\n\n    [a](gone)", ":3: gone does not"},

		{page, "# Top\n[a](#top) [b](docs/near.md#twice-1) [c](docs/near.md#what-make-test-does-really)", ""},
		{page, "[a](docs/near.md#a-link--more-_x_-snake_case) [b](docs/near.md#größe) [c](docs/near.md#custom)", ""},
		{page, "[a](#near)", "CHANGELOG.md has no #near"},
		{page, "[a](docs/near.md#twice-2)", "no #twice-2"},
		{page, "[a](docs/near.md#comment)", "no #comment"},
		{page, "[a](cmd#x)", "cmd is not a page"},

		{page, "´´´go\nfunc f() {}\n´´´\n´´´go\nx := 1 // make sure\n´´´\n> ´´´go\n> f()\n> ´´´", ""},
		{page, "´´´go\nf()\nx := ...\n´´´", "statements (CHANGELOG.md:3: "},
		{page, "1. item\n\n   ´´´go\n   if x {\n   ´´´", ":4: neither Go"},

		{page, "make sure ´make´ ´make -j 2 test lint A='b c' >out´ ´make TARGET´\n´´´\nmake test # and make sure\n´´´", ""},
		{page, "´make gone´", "no target gone"},
		{page, "´make\ntest echo´", "no target echo"},
		{page, "´´´sh\nls\n$ ls && A=1 make test \\\n  gone\n´´´", ":3: the Makefile has no target gone"},
		{page, "´make included´", ""},

		{page, "´go test ./... ./cmd/...´ ´go build -o ./out ./cmd/tool´ ´go run ./cmd/tool ./out´ ´go doc ./cmd/tool.T.M´", ""},
		{page, "´go test -C cmd ./tool´ ´go -C cmd test ./tool´ ´cd cmd && go run ./tool´ ´go build -C ../other ./gone´", ""},
		{page, "´go run ./gone´", "gone does not"},
		{page, "´go test -run '^$|a' ./cmd/tool ./gone/...´", "gone does not"},
		{page, "´go doc ./gone´", "gone does not"},
		{page, "´CGO_ENABLED=0 go build -o x ./gone´", "gone does not"},
		{page, "´go install -C cmd ./cmd´", "cmd/cmd does not"},
		{page, "´go test -C gone´", "gone does not"},

		{"docs/using/lonely.md", "", "docs/using/lonely.md:1: more than two links"},
		{"docs/lonely.md", "[self](lonely.md)", "docs/lonely.md:1: more than two links"},
		{"README.md", "[a](CHANGELOG.md) [b](docs/far.md) [d](docs/CONTRIBUTING.md) ´[c](docs/near.md)´", "docs/near.md:1: more than two links"},

		{"a.go", "// docs/near.md#twice, docs/far.md. https://example.com/docs/gone.md", ""},
		{".cache/a.go", "// docs/gone.md", ""},
		{"a.go", "// docs/using/gone.md", "docs/using/gone.md does not"},
		{"notes", "docs/gone.md", ""},
		{"a.go", "\n\"../docs/gone.md\"", "a.go:2: docs/gone.md does not"},
		{"cmd/a.lua", "-- docs/near.md#gone.", "no #gone;"},
		{"a.sh", "# docs/gone.md", "docs/gone.md does not"},
		{".ci/run", "#!/usr/bin/env bash\n# docs/gone.md", "docs/gone.md does not"},
		{".github/a.yml", "# docs/gone.md", "docs/gone.md does not"},
		{"Makefile", "test: # docs/gone.md", "docs/gone.md does not"},
		{"more.mk", "included: # docs/gone.md", "docs/gone.md does not"},
	} {
		faults := check(planted(tt.file, tt.text)).faults
		if tt.want == "" && len(faults) > 0 {
			t.Errorf("%s with %q: got %q, want no fault", tt.file, tt.text, faults)
		}
		if tt.want != "" && (len(faults) != 1 || !strings.Contains(faults[0], tt.want)) {
			t.Errorf("%s with %q: got %q, want one fault with %q", tt.file, tt.text, faults, tt.want)
		}
	}
}

func TestThreeLinksAway(t *testing.T) {
	files := planted("docs/far.md", "[a](farther.md)")
	files["docs/farther.md"] = &fstest.MapFile{}
	if faults := check(files).faults; len(faults) != 1 || !strings.HasPrefix(faults[0], "docs/farther.md:1: more than two") {
		t.Errorf("got %q, want one fault for the third page", faults)
	}
}

func TestPlantedGo(t *testing.T) {
	t.Parallel()
	good := "´´´go\npackage good\n´´´\n´´´go\nerr := distlock.Do(ctx, client, name, work)\n´´´\n"
	bad := "´´´go\npackage bad\nvar _ = gone\n´´´\n´´´go\nclient.Gone()\ndistlock.WithTTL(´1s´)\n´´´"
	got := fmt.Sprint(check(planted("docs/far.md", good+bad)).goCode.typeCheck(t))
	want := `^docs/far.md:9: undefined: gone\ndocs/far.md:12: client.Gone undefined.*\ndocs/far.md:13: cannot use .*$`
	if !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("got\n%s\nwant %s", got, want)
	}
}
