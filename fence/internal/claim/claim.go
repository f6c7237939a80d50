// Package claim has what the fences of all stores share.
package claim

import (
	"errors"
	"fmt"
	"math"
	"unicode/utf8"

	"example.com/distlock"
)

// All fences follow one rule: claim, read, write. Checking the token with each write would be simpler,
// but an earlier holder could then still write between our read and our write.
//
// Each lock name has its own row or key for its claim. So one lock can protect many rows.
//
// The generation is not a part of the token, which has no bits to spare, and only the operator knows that
// tokens have started again. Records are pruned by generation, since no age proves that a paused holder
// is gone. A record of an earlier generation refuses no claim of a later one, so deleting it changes no
// answer.

// A Claim says which of two holders is the later one: the one with the larger generation,
// or the larger token if the generations are equal.
type Claim struct {
	Generation uint32
	Token      distlock.Token
}

// After reports whether c is later than d.
func (c Claim) After(d Claim) bool {
	return c.Generation > d.Generation || c.Generation == d.Generation && c.Token > d.Token
}

// ErrNotStored reports that a store has neither accepted a claim nor shown a later one.
var ErrNotStored = errors.New("unexpected reply: it neither confirms the claim nor shows a later one")

// MaxName is the length of the longest lock name, in bytes.
const MaxName = 512

// Check returns an error that matches distlock.ErrInvalid if nobody can claim name with token.
func Check(name string, token distlock.Token) error {
	switch {
	case name == "" || len(name) > MaxName || !utf8.ValidString(name):
		return fmt.Errorf("%w: Name must be valid UTF-8 of 1 to %d bytes, got %d bytes: %.40q", distlock.ErrInvalid, MaxName, len(name), name)
	case token == 0 || token > math.MaxInt64: // databases have no unsigned integers
		return fmt.Errorf("%w: Token must be between 1 and 2^63-1, as from Lock.Token, got %d", distlock.ErrInvalid, uint64(token))
	}
	return nil
}

// format has a fixed width, so that texts have the same order as claims.
const format = "%010d-%019d"

func (c Claim) String() string { return fmt.Sprintf(format, c.Generation, uint64(c.Token)) }

// Parse reads what String wrote.
func Parse(text string) (Claim, error) {
	var c Claim
	_, err := fmt.Sscanf(text, "%10d-%19d", &c.Generation, (*uint64)(&c.Token))
	if err != nil || c.String() != text {
		return Claim{}, fmt.Errorf("stored value %.40q is no claim", text)
	}
	return c, nil
}
