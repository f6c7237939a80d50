package main

import (
	"context"
	"fmt"
	"time"
	_ "time/tzdata" // for CRON_TZ on machines without zone files

	"github.com/robfig/cron/v3"

	"example.com/distlock"
)

const (
	jobName = "example/report"

	// spec is in UTC, and its first field, the seconds, is optional. For another time zone, write
	// "CRON_TZ=Europe/Berlin 30 4 * * *". Avoid the hour in which the clocks change: a job at 2:30 in
	// Berlin does not run on that day in spring, and runs twice in autumn. Repeat warns of that.
	spec = "*/10 * * * * *"

	// maxReport ends a run that hangs. Choose several times the longest healthy run.
	maxReport = 30 * time.Second
)

var parser = cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)

// report lets one of the replicas send the report in each period, until ctx ends.
func (s *service) report(ctx context.Context) error {
	schedule, err := parser.Parse(spec)
	if err != nil {
		return fmt.Errorf("schedule %q: %w", spec, err)
	}
	return distlock.Repeat(ctx, s.client, jobName, schedule, s.send, distlock.WithMaxHold(maxReport))
}
