package serverurl

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/internal/lib/duration"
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

func (u *URL) normalizeTimes() {
	for _, name := range slices.Sorted(maps.Keys(u.params)) {
		if d, ok := u.readTime(times, name, u.params[name]); ok {
			u.params[name] = d.String()
		}
	}
}

func (u *URL) normalizePgxTimes(query string) string {
	pairs := strings.Split(query, "&")
	for i, pair := range pairs {
		name, text, _ := strings.Cut(pair, "=")
		text, _ = url.PathUnescape(text) // empty after an error
		if d, ok := u.readTime(pgxTimes, name, text); ok && name == "connect_timeout" {
			pairs[i] = name + "=" + strconv.FormatFloat(d.Seconds(), 'f', -1, 64)
		} else if ok {
			pairs[i] = name + "=" + url.QueryEscape(d.String())
		}
	}
	return strings.Join(pairs, "&")
}

// readTime parses a parameter if limits has it, and warns of an unlikely value. Unlike flags, released URLs ignore
// case and all spaces, so 1M is a minute, and "1 30" is 130 s.
func (u *URL) readTime(limits map[string]duration.Limit, name, text string) (_ time.Duration, ok bool) {
	if limits[name] == 0 {
		return 0, false
	}
	d, err := duration.Parse(strings.ToLower(strings.ReplaceAll(text, " ", "")))
	if err != nil {
		return 0, false
	}
	if _, err := duration.Parse(text); err != nil {
		u.Warn(&duration.UnlikelyError{Name: name, Read: d, Fix: "write it in lower case, with a unit and without spaces"})
	} else if err := limits[name].Check(name, text); err != nil {
		u.Warn(err)
	}
	return d, true
}
