package main

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

// repeat runs a job for d of virtual time, and returns the times of its runs in UTC.
func repeat(t *testing.T, spec string, d time.Duration, opts ...distlock.Option) (runs []string, err error) {
	t.Helper()
	schedule, err := parser.Parse(spec)
	if err != nil {
		t.Fatal(err)
	}
	client, err := membackend.New(membackend.NewStore(), opts...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	err = distlock.Repeat(ctx, client, jobName, schedule, func(_ context.Context, _ *distlock.Lock, due time.Time) error {
		if !due.Equal(time.Now()) {
			t.Errorf("the period %v runs at %v", due, time.Now().UTC())
		}
		runs = append(runs, due.Format("Jan 2 15:04"))
		return nil
	})
	return runs, err
}

func TestHungReportIsTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		hung, next := f.replica(nil), f.replica(nil)
		began, takenOver := make(chan struct{}), make(chan struct{})
		hung.send = func(context.Context, *distlock.Lock, time.Time) error {
			close(began)
			<-t.Context().Done()
			return nil
		}
		takeOver := sync.OnceFunc(func() { close(takenOver) })
		next.send = func(context.Context, *distlock.Lock, time.Time) error { takeOver(); return nil }
		f.start(hung.report)
		<-began
		f.start(next.report)
		select {
		case <-takenOver:
		case <-time.After(2 * maxReport):
			t.Error("no other replica has sent a report")
		}
		time.Sleep(2 * time.Second) // until the first report of the overrun
		f.request(hung, http.MethodGet, "/livez", http.StatusServiceUnavailable)
	})
}

func TestDaylightSavingTime(t *testing.T) {
	// Berlin's clocks change on these days, at 01:00 UTC.
	spring := time.Date(2027, time.March, 28, 0, 0, 0, 0, time.UTC)
	autumn := time.Date(2027, time.October, 31, 0, 0, 0, 0, time.UTC)
	chatham := time.Date(2027, time.April, 3, 14, 0, 0, 0, time.UTC) // the clocks there are set back from 3:45
	for _, test := range []struct {
		name  string
		spec  string
		start time.Time
		hours int
		want  []string
	}{
		{"a missing time waits for the next day", "CRON_TZ=Europe/Berlin 30 2 * * *", spring, 25, []string{"Mar 29 00:30"}},
		{"a repeated time runs twice", "CRON_TZ=Europe/Berlin 30 2 * * *", autumn, 5, []string{"Oct 31 00:30", "Oct 31 01:30"}},
		{"another time runs once in spring", "CRON_TZ=Europe/Berlin 30 4 * * *", spring, 5, []string{"Mar 28 02:30"}},
		{"another time runs once in autumn", "CRON_TZ=Europe/Berlin 30 4 * * *", autumn, 5, []string{"Oct 31 03:30"}},
		{"the job goes on where Next goes back", "CRON_TZ=Pacific/Chatham 0 3 * * *", chatham, 26, []string{"Apr 3 14:15", "Apr 4 14:15"}},
		{"the same for a replica that starts later", "CRON_TZ=Pacific/Chatham 0 3 * * *", chatham.Add(899 * time.Second), 1, []string{"Apr 3 14:15"}},
		{"the default zone is UTC", "30 2 * * *", spring, 5, []string{"Mar 28 02:30"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(test.start))
				got, err := repeat(t, test.spec, time.Duration(test.hours)*time.Hour)
				if err != nil || !slices.Equal(got, test.want) {
					t.Errorf("got the runs %q and the error %v, want %q", got, err, test.want)
				}
			})
		})
	}
}

func TestWarningOfDaylightSavingTime(t *testing.T) {
	for spec, want := range map[string]string{
		"America/New_York 30 2 * * *":    "omits its run at about 2027-03-14T07:30:00Z",
		"America/New_York 30 1 * * *":    "repeats its run of 2027-11-07T05:30:00Z",
		"America/New_York 30 2 * * 1-5":  "",
		"America/New_York 0 3 * * *":     "",
		"Europe/Berlin 0 2 * * 0":        "omits its run at about 2027-03-28T01:00:00Z",
		"Europe/Berlin 0 2,14 * * *":     "omits",
		"Europe/Berlin 0 * * * *":        "",
		"Europe/Berlin 0 9-11 * * *":     "",
		"Europe/Berlin 30 4 1-20 * *":    "",
		"Australia/Lord_Howe 45 1 * * *": "repeats",
		"America/Santiago 0 0 * * *":     "omits",
		"UTC 30 2 * * *":                 "",
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(time.Date(2027, time.January, 1, 12, 1, 0, 0, time.UTC)))
			got := ""
			_, err := repeat(t, "CRON_TZ="+spec, time.Second, distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
				if ev.Kind == distlock.EventWarning && strings.Contains(ev.Err.Error(), "daylight saving") {
					got = ev.Err.Error()
				}
			}))
			if err != nil || !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s: got the warning %q and the error %v, want %q", spec, got, err, want)
			}
		})
	}
}

func TestRefusedSchedules(t *testing.T) {
	for _, spec := range []string{
		"@every 1h",  // counts from the start of each replica
		"0 0 30 2 *", // February 30
	} {
		synctest.Test(t, func(t *testing.T) {
			if _, err := repeat(t, spec, 2*time.Hour); !errors.Is(err, distlock.ErrInvalid) {
				t.Errorf("%q: got %v, want ErrInvalid", spec, err)
			}
		})
	}
}
