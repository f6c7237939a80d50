package distlock

import (
	"fmt"
	"strconv"

	"example.com/distlock/driver"
)

// A token is the backend's number, shifted left by reservedBits. The low bits count the
// hand-offs since the server has granted the lock; see WithHandOff.
const reservedBits = 5

// Token is a fencing token: a number that increases from holder to holder of a lock, so
// that a database can refuse the late write of an earlier holder. See [Lock.Token].
//
// Tokens of different backends cannot be compared. If a server loses its data, its tokens can start again on ZooKeeper
// and etcd. The other backends make them from the server's clock, so theirs normally keep growing.
// As text and in JSON a token is a decimal string, since some JSON readers lose digits of large numbers.
type Token uint64

// number returns the backend's number from which t was made.
func (t Token) number() uint64 { return uint64(t) >> reservedBits }

func (t Token) String() string { return strconv.FormatUint(uint64(t), 10) }

// MarshalText returns t in decimal.
func (t Token) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// MarshalBinary is MarshalText. With it, go-redis accepts a Token as an argument.
func (t Token) MarshalBinary() ([]byte, error) { return t.MarshalText() }

// UnmarshalBinary is UnmarshalText.
func (t *Token) UnmarshalBinary(text []byte) error { return t.UnmarshalText(text) }

// UnmarshalText reads what MarshalText wrote.
func (t *Token) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil {
		return invalid("Token", "must be a decimal number below 2^64, got %.40q", text)
	}
	*t = Token(n)
	return nil
}

// tokenOf makes a token from the backend's number. Without fencing, the number is 0.
func tokenOf(number uint64, fencing bool) (Token, error) {
	if number == 0 && fencing || number >= 1<<58 {
		return 0, &driver.PermanentError{Err: fmt.Errorf("distlock: cannot make a fencing token: the backend's number is %d, not between 1 and 2^58-1", number)}
	}
	return Token(number << reservedBits), nil
}
