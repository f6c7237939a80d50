//go:build compat && !release1 && !release2

package main

import _ "example.com/distlock/pgbackend" // for URLs that begin with postgres://
