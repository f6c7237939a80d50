package serverurl

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/internal/duration"
)

// go-redis and pgx each know other forms of a time. So this file reads all times, and hands them on in a form that
// the library takes. It leaves an invalid one as it is, for the error of the parameter's reader.

var (
	// times are the parameters of distlock and go-redis that take a time.
	times = map[string]duration.Limit{
		"ttl": duration.Lease, "quarantine": duration.Lease, "node_timeout": duration.Pause, "replica_ack_timeout": duration.Timeout,
		"dial_timeout": duration.Timeout, "read_timeout": duration.Timeout, "write_timeout": duration.Timeout, "pool_timeout": duration.Timeout,
		"min_retry_backoff": duration.Pause, "max_retry_backoff": duration.Pause,
		"conn_max_idle_time": duration.Lease, "conn_max_lifetime": duration.Lease, "conn_max_lifetime_jitter": duration.Lease,
		"idle_timeout": duration.Lease, "max_conn_age": duration.Lease,
	}
	pgxTimes = map[string]duration.Limit{
		"quarantine": duration.Lease, "connect_timeout": duration.Timeout, "pool_ping_timeout": duration.Timeout, "pool_health_check_period": duration.Lease,
		"pool_max_conn_idle_time": duration.Lease, "pool_max_conn_lifetime": duration.Lease, "pool_max_conn_lifetime_jitter": duration.Lease,
	}
)

// Duration returns the value of a parameter, or 0. A new parameter also needs an entry in times.
func (u *URL) Duration(name string) (time.Duration, error) {
	d, err := duration.Parse(cmp.Or(strings.TrimSpace(u.Param(name)), "0"))
	if err != nil || d < 0 {
		return 0, fmt.Errorf("%s must be a time such as 500ms, 30s or 5m", name)
	}
	return d, nil
}

func (u *URL) normalizeTimes() error {
	for _, name := range slices.Sorted(maps.Keys(u.params)) {
		d, ok, err := u.readTime(times, name, u.params[name])
		if err != nil {
			return err
		}
		if ok {
			u.params[name] = d.String()
		}
	}
	return nil
}

func (u *URL) normalizePgxTimes(query string) (string, error) {
	pairs := strings.Split(query, "&")
	for i, pair := range pairs {
		name, text, _ := strings.Cut(pair, "=")
		text, _ = url.PathUnescape(text) // empty after an error
		d, ok, err := u.readTime(pgxTimes, name, text)
		switch {
		case err != nil:
			return "", err
		case ok && name == "connect_timeout" && d >= 0: // pgx takes only whole seconds
			pairs[i] = name + "=" + strconv.FormatFloat(math.Ceil(d.Seconds()), 'f', 0, 64)
		case ok:
			pairs[i] = name + "=" + url.QueryEscape(d.String())
		}
	}
	return strings.Join(pairs, "&"), nil
}

// readTime parses a parameter if limits has it. It refuses a number that looks like milliseconds. Unlike flags,
// released URLs ignore case and all spaces, so 1M is a minute, and "1 30" is 130 s. These get a warning.
func (u *URL) readTime(limits map[string]duration.Limit, name, text string) (_ time.Duration, ok bool, _ error) {
	if limits[name] == 0 {
		return 0, false, nil
	}
	plain := strings.ToLower(strings.ReplaceAll(text, " ", ""))
	if err := limits[name].Check(plain); err != nil {
		return 0, false, fmt.Errorf("%s %w", name, err)
	}
	d, invalid := duration.Parse(plain)
	if _, err := duration.Parse(text); err != nil && invalid == nil {
		u.Warn(&duration.UnlikelyError{Name: name, Read: d, Fix: "write it in lower case, with a unit and without spaces"})
	}
	return d, invalid == nil, nil
}
