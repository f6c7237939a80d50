package docs

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"example.com/distlock/internal/test/expect"
)

// root is the working tree, as seen from the tests of a package in internal/test.
const root = "../../.."

// TypeCheck checks the Go blocks on the pages of a repository against the packages of the working tree.
func TypeCheck(t *testing.T, files fs.FS) error {
	c := newGoCode()
	for _, name := range pageNames(files) {
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		for _, code := range parse(string(text)).code {
			if code.language != "go" {
				continue
			}
			if err := c.add(name, code); err != nil {
				return err
			}
		}
	}
	return c.typeCheck(t)
}

// goCode collects the Go blocks of pages.
type goCode struct {
	blocks    []goBlock
	positions *token.FileSet
}

func newGoCode() *goCode { return &goCode{positions: token.NewFileSet()} }

// A goBlock is a block of Go code in a page. Without a package clause, it is a fragment.
type goBlock struct {
	file     *ast.File
	fragment bool
}

// prelude has what a fragment may use without declaring it. The use of any other name goes unchecked.
const prelude = `package p

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/bench"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend"
	"example.com/distlock/fence"
	"example.com/distlock/fence/redisfence"
	"example.com/distlock/membackend"
	"example.com/distlock/otellock"
	"example.com/distlock/pgbackend"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
)

var (
	ctx    context.Context
	client *distlock.Client
	db     *sql.DB
	etcd   *clientv3.Client
	ledger fence.SQL
	lock   *distlock.Lock
)
`

// excused matches the errors that a fragment has by its nature: it uses names from the reader's
// program, and leaves out the end of its function.
var excused = regexp.MustCompile(`^undefined: \w+$|and not used|^missing return$`)

// add parses a Go block, and adds it to c.blocks.
func (c *goCode) add(file string, code snippet) error {
	source := fmt.Sprintf("//line %s:%d\n%s", file, code.line, code.text) // errors name the page
	parse := func(source string, fragment bool) error {
		f, err := parser.ParseFile(c.positions, "", source, parser.SkipObjectResolution)
		if err == nil {
			c.blocks = append(c.blocks, goBlock{f, fragment})
		}
		return err
	}
	if _, err := parser.ParseFile(token.NewFileSet(), "", source, parser.PackageClauseOnly); err == nil {
		return parse(source, false)
	}
	if declarations := parse(prelude+source, true); declarations != nil {
		if statements := parse(prelude+"func _() error {\n"+source+"}", true); statements != nil {
			return fmt.Errorf("neither Go declarations (%w) nor statements (%w)", declarations, statements)
		}
	}
	return nil
}

// typeCheck checks each of c.blocks as a package of this module, and returns the errors.
func (c *goCode) typeCheck(t *testing.T) error {
	if len(c.blocks) == 0 {
		return errors.New("found no Go block, not even the README's example")
	}
	var errs []error
	imports := c.importer(t)
	for _, block := range c.blocks {
		config := types.Config{Importer: imports, Error: func(err error) {
			if e, _ := errors.AsType[types.Error](err); !block.fragment || !excused.MatchString(e.Msg) {
				errs = append(errs, err)
			}
		}}
		_, _ = config.Check("block", c.positions, []*ast.File{block.file}, nil) // config.Error has had its error
	}
	return errors.Join(errs...)
}

// importer compiles the packages that c.blocks import.
func (c *goCode) importer(t *testing.T) types.Importer {
	if testing.Short() {
		t.Skip("-short: runs the compiler")
	}
	args := []string{"list", "-export", "-buildvcs=false", "-f={{.ImportPath}}={{.Export}}"}
	if expect.RaceEnabled() {
		args = append(args, "-race") // reuses the packages that go test has compiled
	}
	for _, block := range c.blocks {
		for _, spec := range block.file.Imports {
			if path := strings.Trim(spec.Path.Value, `"`); !slices.Contains(args, path) {
				args = append(args, path)
			}
		}
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = root, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		exports[path] = file
	}
	return importer.ForCompiler(c.positions, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}
