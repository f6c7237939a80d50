package setup

import (
	"path/filepath"
	"runtime"
	"testing"
)

func TestGoCodeLines(t *testing.T) {
	src := "// Package p.\npackage p\n\n/* two\nlines */ var x = `a\n\nb` // end\n\nfunc f() {\n\t// nothing\n}\n"
	if n := goCodeLines([]byte(src)); n != 6 { // package, three lines of the string, func, closing brace
		t.Errorf("%d lines, want 6", n)
	}
	if n := luaLines("-- header\n\nlocal x = 1\n  -- more\nreturn x\n"); n != 2 {
		t.Errorf("%d lines of Lua, want 2", n)
	}
}

func TestCountCode(t *testing.T) {
	root, ok := sourceRoot()
	if _, file, _, _ := runtime.Caller(0); !filepath.IsAbs(file) { // built with -trimpath
		root = "../../.."
	} else if !ok {
		t.Fatal("the source was not found")
	}
	for b := range packages {
		c, ok := countCode(root, packages[b])
		if !ok || c.Own+c.Shared < 100 {
			t.Errorf("%s: %+v, %v", b, c, ok)
		}
	}
	if c, _ := countCode(root, "redisbackend"); c.Lua == 0 {
		t.Errorf("redis: %+v: no Lua", c)
	}
}
