package fencetest

import (
	"errors"
	"math"
	"strings"
	"testing"

	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/claim"
)

// FuzzStored fuzzes the record of a store that keeps claims as text. try stores a text as the record
// of a name, claims the name with Ours, and returns the record after that and the error of the claim.
//
// If the store cannot match a pattern, it may replace any text that sorts between two claims.
func FuzzStored(f *testing.F, matches bool, try func(t *testing.T, stored string) (now string, err error)) {
	ours := Ours.String()
	for _, seed := range []string{
		claim.Claim{}.String(), Earlier.String(), ours, Later.String(), claim.Claim{Generation: math.MaxUint32, Token: math.MaxInt64}.String(),
		"", "0", "-1", "x", `"json"`, ours[:20], ours + "0", "0000000001-10000000000000000000", strings.Repeat("9", 5000),
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, stored string) {
		now, err := try(t, stored)
		latest, foreign := claim.Parse(stored)
		stale, isStale := errors.AsType[*fence.StaleError](err)
		var right bool
		switch {
		case foreign == nil && latest.After(Ours):
			right = now == stored && isStale && latest == claim.Claim{Generation: stale.LatestGeneration, Token: stale.LatestToken}
		case foreign == nil, !matches && claim.Claim{}.String() < stored && stored < ours:
			right = now == ours && err == nil
		default:
			right = now == stored && err != nil && !isStale && len(err.Error()) < 1000
		}
		if !right {
			t.Errorf("record %.100q became %.100q, and the claim returned %.200v", stored, now, err)
		}
	})
}
