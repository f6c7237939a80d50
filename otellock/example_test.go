package otellock_test

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"example.com/distlock"
	"example.com/distlock/membackend"
	"example.com/distlock/otellock"
)

// A program usually has a reader that exports the metrics, and calls otel.SetMeterProvider. Then
// otellock.Observe(nil) is enough.
func ExampleObserve() {
	ctx := context.Background()
	reader := metric.NewManualReader()
	client, err := membackend.New(membackend.NewStore(), otellock.Observe(&otellock.Options{
		MeterProvider: metric.NewMeterProvider(metric.WithReader(reader)),
	}))
	if err != nil {
		panic(err)
	}
	defer client.Close()

	_ = distlock.Do(ctx, client, "account/7", func(context.Context, *distlock.Lock) error { return nil })

	var metrics metricdata.ResourceMetrics
	_ = reader.Collect(ctx, &metrics)
	for _, m := range metrics.ScopeMetrics[0].Metrics {
		fmt.Println(m.Name)
	}
	// Output:
	// distlock.wait.duration
	// distlock.hold.duration
	// distlock.hold.active
	// distlock.losses
	// distlock.overruns
	// distlock.job.skipped
	// distlock.errors
}
