package conformance

import "sync"

// workers says how many cases run at the same time.
type workers struct{ waiting, busy int }

var usualWorkers = workers{waiting: 16, busy: 2}

// schedule calls run for each case, from several goroutines. With t.Parallel, the -parallel flag
// would limit them to the number of CPUs, but most cases only wait.
//
// The busy cases come first, and by themselves, since they would stall the short leases of those that wait. A case
// that must run again calls awaitQuiet. That makes room for the next case, and returns when no other one is running.
func schedule(cases []Case, w workers, run func(c Case, awaitQuiet func())) {
	var all sync.WaitGroup
	alone := make(chan struct{}, 1) // has a value while no case is running
	runTogether := func(waits bool, n int) {
		var crowd sync.WaitGroup
		places := make(chan struct{}, n)
		for _, c := range cases {
			if c.waits != waits {
				continue
			}
			places <- struct{}{}
			crowd.Add(1)
			all.Go(func() {
				leave := func() { <-places; crowd.Done() }
				defer func() { leave() }()
				run(c, sync.OnceFunc(func() {
					leave()
					<-alone
					leave = func() { alone <- struct{}{} }
				}))
			})
		}
		crowd.Wait()
	}
	runTogether(false, w.busy)
	runTogether(true, w.waiting)
	alone <- struct{}{}
	all.Wait()
}

// alreadyQuiet is the awaitQuiet of a case that runs by itself.
func alreadyQuiet() {}
