// Package duration reads the times that users write in URLs, flags and variables.
package duration

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

// Parse accepts what time.ParseDuration does, and what people know from sleep and systemd: "30" for
// seconds, "1d", "1h 30min". Its error does not repeat text.
func Parse(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if lacksUnit(text) {
		text += "s"
	}
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	invalid := errors.New("want a time such as 30s, 5m, 1h30m or 2d, of less than 292 years")
	part := regexp.MustCompile(`([0-9.]+) *([a-zA-Z]+) *`)
	if part.ReplaceAllString(text, "") != "" {
		return 0, invalid
	}
	var sum time.Duration
	for _, m := range part.FindAllStringSubmatch(text, -1) {
		unit, times := unitOf(m[2])
		d, err := time.ParseDuration(m[1] + unit)
		if err != nil || int64(d) > int64(math.MaxInt64-sum)/times {
			return 0, invalid
		}
		sum += time.Duration(int64(d) * times)
	}
	return sum, nil
}

func lacksUnit(text string) bool { return strings.Trim(strings.TrimSpace(text), "+-.0123456789") == "" }

// unitOf translates a unit into a multiple of one that time.ParseDuration knows.
func unitOf(word string) (unit string, times int64) {
	switch lower := strings.ToLower(word); lower {
	case "sec", "secs", "second", "seconds":
		return "s", 1
	case "min", "mins", "minute", "minutes":
		return "m", 1
	case "hr", "hrs", "hour", "hours":
		return "h", 1
	case "d", "day", "days":
		return "h", 24
	case "w", "week", "weeks":
		return "h", 7 * 24
	case "m":
		return word, 1 // "M" is an error, since it may mean months
	default:
		return lower, 1
	}
}

// A Limit is the smallest number that is unlikely as the seconds of a setting.
type Limit int64

// The limits for each kind of setting.
const (
	Pause   Limit = 8          // usually well below a second
	Timeout Limit = 100        // of a request
	Lease   Limit = 1000       // also for other times of seconds or minutes
	Job     Limit = 100_000    // of up to a day
	Mark    Limit = 50_000_000 // of up to a year
)

// Check refuses a number without a unit that was probably meant as milliseconds. One such as 120 or 3600 passes,
// since it is round only as seconds. The error says how to write each meaning, and follows the name of the setting.
func (l Limit) Check(text string) error {
	d, _ := Parse(text) // 0 after an error
	n := int64(d / time.Second)
	if !lacksUnit(text) || n < int64(l) || n%60 == 0 && n%500 != 0 {
		return nil
	}
	return fmt.Errorf("looks like milliseconds, but a number alone means seconds (%v); write %vms or %[2]vs", d, strings.TrimSpace(text))
}

// An UnlikelyError is the warning for a time that is valid, but probably not what the user has meant.
type UnlikelyError struct {
	Name string // of the parameter or flag
	Read time.Duration
	Fix  string
}

func (e *UnlikelyError) Error() string {
	return fmt.Sprintf("%s is read as %v; %s", e.Name, e.Read, e.Fix)
}
