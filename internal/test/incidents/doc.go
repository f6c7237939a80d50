// Package incidents runs examples/service with its data in PostgreSQL, and stages an incident for each rule of
// otellock/alerts.yml. A real Prometheus evaluates the rules as they are shipped, so the test takes about 13 minutes.
//
// It contains only tests, which have the build tag "deployments". Run them with `make test-deployments RUN=Incidents`.
package incidents
