// Package bench compares lock backends on real servers. It also judges the claims of a textbook
// chapter about locks on Redis, ZooKeeper and etcd. The command "distlock bench" is built on it.
//
// [Run] starts the servers, runs the [Workloads] and returns a [Report]. The Report can be written
// for a terminal, as a web page, as Markdown and as JSON.
//
// To measure servers that are already running, list their URLs in [Config.Servers]. Run loads them
// as heavily as it can, but kills none. A URL may have any scheme that a driver has added with
// distlock.Register, so a program can measure its own driver by importing it and calling Run.
//
// The crash workload starts the calling program a second time. [HoldCommand] says when a program
// needs code for that.
//
// [Held] measures what it costs to hold many locks.
//
// docs/reference/performance.md explains how to run the benchmark and read its results, and
// docs/internals/benchmark.md how each figure is measured.
package bench
