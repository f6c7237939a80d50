// Package share has the rule by which several owners hold one lock. An owner may enter if it is
// compatible with everybody ahead of it in the queue, holders included: they all have its limit, and
// there are fewer of them than that limit. An exclusive lock has the limit 1.
//
// Nobody joins a queue at the front, so an owner that may enter never has to leave again. And the
// last of any set of holders has counted all the others, so they do not exceed the limit.
package share

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"example.com/distlock/driver"
)

// The limits of an exclusive lock and of distlock.Shared.
const (
	Exclusive = 1
	Unlimited = math.MaxInt32
)

// Holders returns how many owners at the front of a queue may enter.
func Holders(queue []int) (n int) {
	for n < len(queue) && queue[n] == queue[0] && n < queue[0] {
		n++
	}
	return n
}

// Check returns a permanent ErrLimit if a sharer has another limit than the oldest sharer ahead of it.
func Check(limit int, ahead ...int) error {
	i := slices.IndexFunc(ahead, func(other int) bool { return other != Exclusive })
	if limit == Exclusive || i < 0 || ahead[i] == limit {
		return nil
	}
	return &driver.PermanentError{Err: fmt.Errorf("%w: others have %s, this call has %s", driver.ErrLimit, describe(ahead[i]), describe(limit))}
}

func describe(limit int) string {
	if limit == Unlimited {
		return "a read lock"
	}
	return "a limit of " + strconv.Itoa(limit)
}

// Describe sets the fields of info that tell how the holders of a queue share their lock.
func Describe(info *driver.Info, queue []int) {
	holders := Holders(queue)
	info.Waiters = len(queue) - holders
	if holders > 0 && queue[0] != Exclusive {
		info.Sharers, info.Limit = holders, queue[0]
	}
}

// Tag returns id with the limit appended, unless the lock is exclusive. A client that does not know
// about limits sees just another contender, and waits for it.
func Tag(id string, limit int) string {
	if limit == Exclusive {
		return id
	}
	return id + tag + strconv.Itoa(limit)
}

const tag = "~"

// LimitOf returns the limit that Tag has appended. Everything else counts as exclusive.
func LimitOf(tagged string) int {
	_, digits, _ := strings.Cut(tagged, tag)
	if digits == "" || digits[0] < '1' {
		return Exclusive
	}
	limit, err := strconv.ParseInt(digits, 10, 32)
	if err != nil {
		return Exclusive
	}
	return int(limit)
}
