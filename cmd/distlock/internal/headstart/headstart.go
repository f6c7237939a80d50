// Package headstart starts the helper processes of distlock run while the program is still
// initializing, which takes most of the time of a short run. It is a package because main is
// initialized last.
package headstart

import (
	"os"

	"example.com/distlock/cmd/distlock/internal/supervise"
)

func init() {
	if len(os.Args) > 1 && os.Args[1] == "run" {
		go supervise.Prepare()
	}
}
