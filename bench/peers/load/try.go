package main

import (
	"context"
	"errors"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/target"
)

// tryHeldName measures a stream of TryDo calls on a name that another Client holds.
func tryHeldName(ctx context.Context, t *target.Target) ([]figure, error) {
	name := newName()
	holder, err := occupy(ctx, t, name, 1)
	if err != nil {
		return nil, err
	}
	defer holder.Close()
	c, err := dial(ctx, t, nearRoundTrip)
	if err != nil {
		return nil, err
	}
	defer c.close()
	try := func(ctx context.Context) error {
		_, err := distlock.TryDo(ctx, c.Client, name, func(context.Context, *distlock.Lock) error {
			return errors.New("got a lock that another Client holds")
		})
		return err
	}
	lone, err := repeat(ctx, 1, time.Second, try)
	if err != nil {
		return nil, err
	}
	all, err := stream(ctx, 5000, 5*time.Second, try)
	const load = "5,000 TryDo/s on a held name"
	return []figure{
		{goal: atMost(load, "errors", 0, ""), value: float64(all.failed()), cause: all.firstError()},
		{
			goal:   atMost(load, "median, against a lone call", 3, times),
			value:  float64(all.median()) / float64(lone.median()),
			detail: format.Duration(all.median()),
		},
	}, err
}
