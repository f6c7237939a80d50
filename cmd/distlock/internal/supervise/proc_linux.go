package supervise

import (
	"bytes"
	"os"
	"strconv"
	"strings"
	"sync"
)

// childLister returns a function that lists the children of a process. It is for one walk of a tree.
func childLister() func(pid int) []int {
	if kernelListsChildren() {
		return readChildren
	}
	return searchChildren()
}

// kernelListsChildren reports whether the kernel has CONFIG_PROC_CHILDREN, as nearly all have.
var kernelListsChildren = sync.OnceValue(func() bool {
	_, err := os.Stat("/proc/thread-self/children")
	return err == nil
})

// readChildren asks the kernel. That is quick however many processes the machine has, and finds
// children that the mount option hidepid hides.
func readChildren(pid int) (children []int) {
	tasks := "/proc/" + strconv.Itoa(pid) + "/task/"
	for _, thread := range list(tasks) {
		text, _ := os.ReadFile(tasks + thread + "/children") // fails if the thread has ended
		children = append(children, numbers(strings.Fields(string(text)))...)
	}
	return children
}

// searchChildren reads the parents of all processes, and answers from that.
func searchChildren() func(pid int) []int {
	children := map[int][]int{}
	for _, pid := range numbers(list("/proc")) {
		if p, ok := readProcess(pid); ok {
			children[p.parent] = append(children[p.parent], pid)
		}
	}
	return func(pid int) []int { return children[pid] }
}

// A process is a part of /proc/pid/stat.
type process struct {
	id, parent int
	started    uint64 // in ticks since boot
}

func (p process) olderThan(q process) bool {
	return p.started < q.started || p.started == q.started && p.id < q.id
}

func readProcess(pid int) (p process, ok bool) {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	// The second field is the name in parentheses, and may contain anything.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if err != nil || len(fields) < 20 {
		return p, false
	}
	p.id = pid
	p.parent, _ = strconv.Atoi(fields[1])
	p.started, _ = strconv.ParseUint(fields[19], 10, 64)
	return p, true
}

// list returns the names in a directory of /proc, or none if its process has ended.
func list(path string) []string {
	dir, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(0)
	return names
}

func numbers(words []string) (all []int) {
	for _, word := range words {
		if n, err := strconv.Atoi(word); err == nil {
			all = append(all, n)
		}
	}
	return all
}
