// Package bench compares lock backends on real servers. It also judges the claims of a textbook
// chapter about locks on Redis, ZooKeeper and etcd.
//
// [Run] starts the servers, runs the [Workloads] and returns a [Report]. With [Config.Servers], it
// uses running servers instead. The Report can be written for a terminal, as a web page, as Markdown
// and as JSON. The command "distlock bench" calls Run. "go test -bench" runs the closed loops, and
// prints results for benchstat.
//
// During each closed loop, the benchmark checks that no client acquires a lock while another holds
// it, and that tokens grow from holder to holder. A violation invalidates the results of that cell.
// A workload ends when a call fails or does not return in time. The cell then shows the failure and
// no results.
//
// docs/benchmark.md describes the method.
package bench
