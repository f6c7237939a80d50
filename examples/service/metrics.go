package main

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	otelprometheus "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"example.com/distlock"
	"example.com/distlock/otellock"
)

// newMetrics returns the handler for Prometheus, and the option that makes a Client report to it.
func newMetrics() (http.Handler, distlock.Option, error) {
	registry := prometheus.NewRegistry()
	exporter, err := otelprometheus.New(otelprometheus.WithRegisterer(registry))
	if err != nil {
		return nil, nil, err
	}
	observe := otellock.Observe(&otellock.Options{MeterProvider: metric.NewMeterProvider(metric.WithReader(exporter))})
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), observe, nil
}
