// Package sample has tests that end in every way, for TestVerdicts.
package sample

import (
	"os"
	"testing"
	"time"
)

var answer = "right"

func TestAnswer(t *testing.T) {
	switch answer {
	case "skip":
		t.Skip()
	case "hang":
		time.Sleep(time.Hour)
	case "exit":
		os.Exit(1)
	}
	t.Run("unchecked", func(*testing.T) {})
	t.Run("checked", func(t *testing.T) {
		if answer != "right" {
			t.Fail()
		}
	})
}

func TestAlwaysFails(t *testing.T) { t.Fail() }
