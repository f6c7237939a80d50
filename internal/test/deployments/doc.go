// Package deployments tests the backends on servers as people deploy them: with replicas and
// failovers, with TLS and permissions, and in several versions. It contains only tests, which have the
// build tag "deployments". Run them with `make test-deployments`.
//
// A deployment is a row of the table in rows_test.go. Each row must pass the conformance suite,
// and keep its locks through each of its failovers. The rows of etcd and ZooKeeper have three members
// with the servers' default timing.
//
// `make torture` runs package torture on the rows. The files torture*_test.go have the faults of their servers.
// `make transfers` runs transfers_test.go.
package deployments
