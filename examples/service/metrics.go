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

// group cuts the last part off a lock's name, so put IDs there. "order:7" is in the group "order". In a
// namespace, "billing/order/7" is in "billing/order", apart from "billing/leader" in "billing".
func group(name string) string {
	if i := strings.LastIndexAny(name, "/:"); i > 0 {
		return name[:i]
	}
	return name
}
