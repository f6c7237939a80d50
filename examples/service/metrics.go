package main

import (
	"net/http"
	"strings"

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
	provider := metric.NewMeterProvider(metric.WithReader(exporter))
	observe := otellock.Observe(&otellock.Options{MeterProvider: provider, Group: group})
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), observe, nil
}

// namespace begins the names of unrelated locks. If you use distlock.Namespaced, put its name here.
const namespace = "example/"

// group returns the first word of a lock's name, after the namespace. "order/7" and "order:7" are in the group "order".
func group(name string) string {
	if rest, ok := strings.CutPrefix(name, namespace); ok {
		return namespace + group(rest)
	}
	if i := strings.IndexAny(name, "/:"); i > 0 {
		return name[:i]
	}
	return name
}
