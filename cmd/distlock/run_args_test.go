package main

import (
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/core/quarantine"
)

func TestRunArgs(t *testing.T) {
	want := runArgs{name: "job", command: []string{"x", "-v", "--", "y"}, wait: 5 * time.Second, ttl: time.Minute, hasTTL: true}
	for _, args := range []string{
		"-wait 5s -ttl 1m job -- x -v -- y",
		"--wait=5 job -ttl 60 -- x -v -- y",
		"job -wait 5s -ttl 1m -- x -v -- y",
		"-wait 5s -ttl 1m -- job -- x -v -- y",
	} {
		got, err := parseRunArgs(env{stderr: io.Discard}, strings.Fields(args))
		if err != nil || !reflect.DeepEqual(*got, want) {
			t.Errorf("%s: %+v, %v", args, got, err)
		}
	}
}

// A mistake gets one line that names the fix.
func TestRunMistakes(t *testing.T) {
	for args, says := range map[string]string{
		"":                                 "name of the lock and the command are missing",
		"job":                              "put -- between",
		"job echo secret":                  "put -- between",
		"-- echo x":                        "name of the lock is missing",
		"job --":                           "command is missing",
		"my job -- x":                      "quote a name with spaces",
		"job redis://:secret@host -- x":    "give the server with -server",
		"-ttl soon job -- x":               "such as 30s, 5m",
		"-ttl 0.5 job -- x":                "-ttl must be at least 1s",
		"-once 1ms job -- x":               "-once must be at least 1s",
		"-once 0 job -- x":                 "leave -once out",
		"-wait -1s job -- x":               "must not be negative",
		"job -wait -- x":                   "needs an argument: -wait",
		"-skip-code 256 job -- x":          "between 0 and 255",
		"-n job -- x":                      "does not wait unless -wait",
		"--timeout 5 job -- x":             "-max-time",
		"job -c secret":                    "name -- sh -c",
		"-s job -- x":                      "use -shared",
		"-x job -- x":                      "exclusive unless -shared",
		"--exclusive job -- x":             "exclusive unless -shared",
		"-limit 0 job -- x":                "for no limit, use -shared",
		"-limit -1 job -- x":               "between 1 and 1000000",
		"-limit 1000001 job -- x":          "between 1 and 1000000",
		"-limit many job -- x":             "between 1 and 1000000",
		"--shared -limit 1 job -- x":       "either -shared or -limit",
		"-shared -once 1d job -- x":        "-once needs the lock alone",
		"-once 1d job -limit 2 -- x":       "-once needs the lock alone",
		"job -E 3 -- x":                    "use -skip-code",
		"-\x1b[2J job -- x":                `-\x1b[2J`,
		"-wings job -- x":                  "not defined: -wings; see -h",
		"-max-time 99999999999d job -- x":  "less than 292 years",
		"-skip-code three job -- x":        "between 0 and 255",
		"-v=maybe job -- x":                "see -h",
		"-grace 5 seconds job -- x":        "more than one name",
		"-server redis://:secret@host job": "put -- between",
	} {
		code, out, errs := program(t.Context(), append([]string{"run"}, strings.Fields(args)...)...)
		if code != exitUsage || out != "" || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, says) || strings.Contains(errs, "secret") {
			t.Errorf("%q: exit %d, want %d and one line with %q\n%s%s", args, code, exitUsage, says, out, errs)
		}
	}
}

func TestRunMargin(t *testing.T) {
	const ms = time.Millisecond
	times := func(flags string) (ttl, overrun, margin time.Duration) {
		a, err := parseRunArgs(env{stderr: io.Discard}, strings.Fields(flags+" job -- x"))
		if err != nil {
			t.Fatal(err)
		}
		return a.ttl, a.overrun(), a.margin()
	}
	for flags, want := range map[string]struct{ overrun, margin time.Duration }{
		"":                    {5000 * ms, 10000 * ms},
		"-grace 5s":           {5000 * ms, 10000 * ms},
		"-grace 1h":           {5000 * ms, 10000 * ms},
		"-ttl 6m":             {time.Minute, 2 * time.Minute},
		"-ttl 6m -grace 10s":  {10000 * ms, 55000 * ms},
		"-ttl 40s -grace 1s":  {1000 * ms, 6000 * ms}, // docs/deploying/zookeeper.md allows 6 s for a frozen leader
		"-ttl 40s -grace 0":   {0, 5000 * ms},
		"-ttl 1h -grace 20s":  {20000 * ms, 470000 * ms},
		"-ttl 3s -grace 0":    {0, 1000 * ms},
		"-ttl 3s -grace 0.25": {250 * ms, 1000 * ms},
	} {
		if _, overrun, margin := times(flags); overrun != want.overrun || margin != want.margin {
			t.Errorf("%q: SIGKILL after %v of a margin of %v, want %v of %v", flags, overrun, margin, want.overrun, want.margin)
		}
	}

	// Whatever the flags, a Client accepts the margin, and time is left to kill the job, also if the clocks drift by a tenth.
	durations := []string{"1s", "7s", "9s", "20s", "40s", "10m", "1d", "15000w"}
	for _, ttl := range durations {
		for _, grace := range append(durations, "0", "1ms") {
			flags := "-ttl " + ttl + " -grace " + grace
			ttl, overrun, margin := times(flags)
			if left := margin - overrun; margin > ttl/3 || left < min(3*time.Second, ttl/7) || left <= ttl/10 {
				t.Errorf("%q: a margin of %v leaves %v to kill the job", flags, margin, left)
			}
		}
	}
}

func TestRunMarginInAQuarantine(t *testing.T) {
	const ms = time.Millisecond
	for flags, want := range map[string]struct {
		overrun, margin time.Duration
		refusal         string
	}{
		"":                   {5000 * ms, 10000 * ms, ""},
		"-grace 1h":          {5000 * ms, 10000 * ms, ""}, // -ttl cuts it short, as without a quarantine
		"-ttl 6s":            {1000 * ms, 2000 * ms, ""},
		"-ttl 1h":            {5000 * ms, 10000 * ms, ""},
		"-ttl 1h -grace 5s":  {5000 * ms, 10000 * ms, ""},
		"-ttl 1h -grace 0":   {0, 3750 * ms, ""},
		"-ttl 1h -grace 20s": {5000 * ms, 10000 * ms, "quarantine=2m0s"},
		"-ttl 40s -grace 1h": {5000 * ms, 10000 * ms, "quarantine=40s"},
	} {
		a, err := parseRunArgs(env{stderr: io.Discard}, strings.Fields(flags+" job -- x"))
		if err != nil {
			t.Fatal(err)
		}
		a.quarantine.Length = quarantine.Default
		if a.overrun() != want.overrun || a.margin() != want.margin {
			t.Errorf("%q: SIGKILL after %v of a margin of %v, want %v of %v", flags, a.overrun(), a.margin(), want.overrun, want.margin)
		}
		if err := a.checkGrace(); (err == nil) != (want.refusal == "") || err != nil && !strings.Contains(err.Error(), want.refusal) {
			t.Errorf("%q: %v, want %q", flags, err, want.refusal)
		}
	}
}
