package serverurl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"example.com/distlock/internal/core/task"
)

const (
	maxFile = 1 << 20 // a system's list of authorities has a quarter of that

	// rereadTimeout keeps a file system that hangs from holding up connections, and so renewals.
	rereadTimeout = 500 * time.Millisecond
)

var errSlowFile = fmt.Errorf("reading takes more than %v", rereadTimeout)

// A fromFiles is a value that is made from files, which may be replaced while the program runs. They are read for each
// new connection. That needs no goroutine between connections, and follows symbolic links however they are swapped.
type fromFiles[T any] struct {
	files []file
	parse func(texts ...[]byte) (T, error)
	warn  func(error)

	updates task.Shared[T]

	mu      sync.Mutex
	value   T      // the last good one
	failure string // that was reported last; empty after a success
}

// readFiles makes a value from the files that params name. parse gets their texts in the same order.
func readFiles[T any](u *URL, parse func(texts ...[]byte) (T, error), params ...string) (_ *fromFiles[T], err error) {
	files := make([]file, len(params))
	texts := make([][]byte, len(params))
	for i, param := range params {
		if files[i], err = u.openFile(param); err != nil {
			return nil, fileError(param, err)
		}
		texts[i] = files[i].first
	}
	s := &fromFiles[T]{files: files, parse: parse, warn: u.Warn}
	if s.value, err = parse(texts...); err != nil {
		return nil, s.named(err)
	}
	return s, nil
}

func (s *fromFiles[T]) reload() (value T, err error) {
	texts := make([][]byte, len(s.files))
	for i, f := range s.files {
		if texts[i], err = f.reread(); err != nil {
			return value, fileError(f.param, err)
		}
	}
	if value, err = s.parse(texts...); err != nil {
		return value, s.named(err)
	}
	return value, nil
}

// named puts the parameters of s before err.
func (s *fromFiles[T]) named(err error) error {
	var params []string
	for _, f := range s.files {
		params = append(params, f.param)
	}
	return fmt.Errorf("%s: %w", strings.Join(params, " and "), err)
}

// current returns the value that the files have now, or else the last good one. Concurrent callers share a reload.
func (s *fromFiles[T]) current() T {
	update := s.updates.Join(context.Background(), s.update)
	select {
	case <-update.Done():
	case <-time.After(time.Until(update.Began.Add(rereadTimeout))):
		s.report(s.named(errSlowFile))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value
}

func (s *fromFiles[T]) update() (T, error) {
	value, err := s.reload()
	if err != nil {
		s.report(err)
		return value, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.value = value
	s.failure = ""
	return value, nil
}

// report warns of err, unless it repeats the last failure.
func (s *fromFiles[T]) report(err error) {
	s.mu.Lock()
	repeated := s.failure == err.Error()
	s.failure = err.Error()
	s.mu.Unlock()
	if !repeated {
		s.warn(fmt.Errorf("%w; new connections use the last good contents, but a new process would not start", err))
	}
}

// A file is what a parameter names.
type file struct {
	param string
	first []byte // its text when the URL was parsed
	path  string // empty if it cannot be read again
}

// openFile reads the file that a parameter names. A pipe cannot be read twice, and a path from another process may
// mean something else here. So these keep their first text.
func (u *URL) openFile(param string) (file, error) {
	if text, received := u.source.Files[param]; received {
		return file{param: param, first: text}, nil
	}
	path := u.Param(param)
	text, err := readText(path)
	if err != nil {
		return file{}, err
	}
	u.source.Files[param] = text
	if checkRegular(path) != nil {
		path = ""
	} else if dir, err := os.Getwd(); err == nil && !filepath.IsAbs(path) { // the program may leave its directory
		path = dir + string(filepath.Separator) + path // Join would resolve .. without regard to links
	}
	return file{param, text, path}, nil
}

func (f file) reread() ([]byte, error) {
	if f.path == "" {
		return f.first, nil
	}
	if err := checkRegular(f.path); err != nil {
		return nil, err
	}
	return readText(f.path)
}

func checkRegular(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		return errors.New("not a regular file")
	}
	return err
}

// fileError leaves the path out of err: a user may have put the secret itself there.
func fileError(param string, err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	return fmt.Errorf("%s: %w", param, err)
}

func readText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(transform.NewReader(f, unicode.BOMOverride(transform.Nop)), maxFile+1))
	if err == nil && len(data) > maxFile {
		err = fmt.Errorf("the file has more than %d bytes", maxFile)
	}
	return data, err
}
