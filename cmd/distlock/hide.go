package main

import (
	"os"
	"strings"
	"unsafe"

	"example.com/distlock/internal/serverurl"
)

// hidePasswords takes the passwords of -server out of the process list, which all users can read. That
// includes those of a nested run. os.Args keeps its values.
//
// On Unix, the strings of os.Args are the very memory from which the kernel makes that list.
func hidePasswords() {
	for i := 1; i < len(os.Args); i++ {
		url, ok := serverValue(os.Args, i)
		if !ok {
			continue
		}
		if redacted := serverurl.Redact(url); redacted != url {
			os.Args[i] = strings.Clone(os.Args[i])
			copy(unsafe.Slice(unsafe.StringData(url), len(url)), redacted+strings.Repeat(" ", len(url)))
		}
	}
}
