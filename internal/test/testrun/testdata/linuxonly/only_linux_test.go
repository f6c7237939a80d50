package linuxonly

import "testing"

func TestOnlyOnLinux(t *testing.T) {}
