package main

import (
	"errors"
	"flag"
	"math"
	"regexp"
	"strings"
	"time"
)

// A duration is the value of a flag. It accepts what time.ParseDuration does, and what people know
// from sleep and systemd: "30" for seconds, "1d", "1h 30min".
type duration time.Duration

func durationVar(flags *flag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	flags.Var((*duration)(p), name, usage)
}

func (d *duration) String() string { return time.Duration(*d).String() }

func (d *duration) Set(text string) error {
	v, err := parseDuration(strings.TrimSpace(text))
	switch {
	case err != nil:
		return err
	case v < 0:
		return errors.New("must not be negative")
	}
	*d = duration(v)
	return nil
}

func parseDuration(text string) (time.Duration, error) {
	if strings.Trim(text, "+-.0123456789") == "" {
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
