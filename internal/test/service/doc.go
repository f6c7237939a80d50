// Package service simulates services that take locks, in virtual time. Calls arrive at random, whether or
// not earlier ones are done, and the server has a distance and a limited capacity. The tests check exclusion and
// the limits of docs/internals/testing.md#loads with each kind of driver.
//
// A seed fixes the arrivals, the options and the faults. It does not fix the order of goroutines or
// the library's own random pauses, so a failure may need several runs to show again.
package service
