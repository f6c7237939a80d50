//go:build !linux

package testbed

// Other systems keep their temporary directories on disk.
func inMemory(string) bool { return false }
