//go:build !linux && !darwin

package demo

import (
	"errors"
	"os"
	"os/exec"
)

var errNoSignals = errors.New("freezing a process needs Linux or macOS")

func detach(*exec.Cmd) {}

func freeze(*os.Process) error { return errNoSignals }
func thaw(*os.Process) error   { return errNoSignals }
