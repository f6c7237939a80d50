package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

type environment struct {
	server     string // may contain a password, so do not log it
	generation uint32 // must grow whenever the lock server is replaced or restored
	self       string
}

func readEnvironment() (environment, error) {
	server := os.Getenv("DISTLOCK_SERVER")
	if server == "" {
		return environment{}, errors.New("set DISTLOCK_SERVER to the URL of the lock server, such as redis://localhost:6379")
	}
	generation, err := strconv.ParseUint(cmp.Or(strings.TrimSpace(os.Getenv("FENCE_GENERATION")), "0"), 10, 32)
	if err != nil {
		return environment{}, errors.New("FENCE_GENERATION must be a whole number from 0 to 4294967295")
	}
	host, err := os.Hostname()
	return environment{server, uint32(generation), fmt.Sprintf("%s pid %d", host, os.Getpid())}, err
}
