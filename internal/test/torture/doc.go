// Package torture looks for faults that nobody has thought of. Worker processes use locks while a
// seeded schedule disturbs them, their network and their servers. They record all that they see, and
// the checks compare that history with docs/guarantees.md. docs/testing.md describes the method.
//
// The package knows no server. Package deployments supplies each [Target], with the faults of its
// servers. Only the history and its checks work on other systems than Linux.
package torture
