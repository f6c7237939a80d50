package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/harness/worker"
)

// rules are the rows that damage a deployment. Their figures are printed even if they also return an error.
var rules = []struct {
	name   string
	check  func(context.Context, *deployment, plan) ([]figure, error)
	weight int // its share of -parallel
}{
	{"age", againstPlain, 1},
	{"fleet", disturbFleet, 4}, // its handshakes after a failover need two cores
}

// workerVariable is set in the environment of a process that runs a trial.
const workerVariable = "DISTLOCK_LOAD_WORKER"

// A trial checks one rule on one backend. It has its own process, so that it can count goroutines and memory while
// other trials run.
type trial struct {
	Rule    int // index in rules
	Backend string
	Plan    plan
}

func (t trial) String() string { return t.Backend + ", row " + rules[t.Rule].name }

// A report is the result of a trial.
type report struct {
	Figures []reportedFigure
	Err     string
}

// A reportedFigure is a figure in a form for JSON. The goals of all rules are maximums.
type reportedFigure struct {
	Load, Quantity, Detail, Cause string
	Limit, Value                  float64
	Unit                          unit
}

// checkRules runs the trials of the named rules, one rule after another.
func checkRules(ctx context.Context, backends, names []string, p plan, atOnce int) (results table, _ error) {
	var trials []trial
	for _, backend := range backends {
		for i, r := range rules {
			if slices.Contains(names, r.name) {
				trials = append(trials, trial{i, backend, p})
			}
		}
	}
	figures, failures := make([][]figure, len(trials)), make([]error, len(trials))
	for rule, r := range rules {
		var g errgroup.Group
		g.SetLimit(max(1, atOnce/r.weight))
		for i, t := range trials {
			if t.Rule != rule {
				continue
			}
			g.Go(func() (err error) {
				if figures[i], err = t.runInWorker(ctx); err != nil && !errors.Is(err, context.Canceled) {
					failures[i] = fmt.Errorf("%v: %w", t, err)
				}
				return nil
			})
		}
		_ = g.Wait() // the errors are in failures
	}
	for i, t := range trials {
		if i == 0 || t.Backend != trials[i-1].Backend {
			results = append(results, column{backend: t.Backend})
		}
		last := &results[len(results)-1]
		last.figures = append(last.figures, figures[i]...)
	}
	return results, errors.Join(errors.Join(failures...), context.Cause(ctx))
}

func (t trial) runInWorker(ctx context.Context) (figures []figure, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	cmd := worker.Self()
	cmd.Env, cmd.Stderr = append(cmd.Environ(), workerVariable+"=1"), os.Stderr
	w, err := worker.Start(cmd, worker.JSON[trial, report]())
	if err != nil {
		return nil, err
	}
	if err := w.Send(t); err != nil {
		return nil, errors.Join(err, w.Kill())
	}
	defer context.AfterFunc(ctx, func() { _ = w.Stdin().Close() })() // it then reports what it has
	if err := w.Wait(); err != nil {
		return nil, err
	}
	r, err := w.Receive(context.WithoutCancel(ctx))
	for _, f := range r.Figures {
		figures = append(figures, figure{atMost(f.Load, f.Quantity, f.Limit, f.Unit), f.Value, f.Detail, f.Cause})
	}
	if r.Err != "" {
		err = errors.New(r.Err)
	}
	return figures, err
}

// serveTrial is the main function of a worker.
func serveTrial() error {
	var t trial
	if err := json.NewDecoder(os.Stdin).Decode(&t); err != nil {
		return err
	}
	log.SetFlags(log.Ltime | log.Lmsgprefix)
	log.SetPrefix(t.String() + ": ")
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute) // ends a trial that hangs
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends the input
		cancel()
	}()
	var r report
	figures, err := t.run(ctx)
	for _, f := range figures {
		r.Figures = append(r.Figures, reportedFigure{f.goal.load, f.goal.quantity, f.detail, f.cause, f.goal.limit, f.value, f.goal.unit})
	}
	if err != nil {
		r.Err = err.Error()
	}
	return json.NewEncoder(os.Stdout).Encode(r)
}

// run leaves Clients open, since the process ends after it.
func (t trial) run(ctx context.Context) (_ []figure, err error) {
	log.Print("starting")
	defer log.Print("done")
	bed, err := testbed.Open(ctx, testbed.Config{Provider: "processes", Log: io.Discard})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, bed.Close()) }()
	d, err := deployments[t.Backend](ctx, bed)
	if err != nil {
		return nil, err
	}
	return rules[t.Rule].check(ctx, d, t.Plan)
}
