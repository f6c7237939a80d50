//go:build unix

package supervise

import (
	"bufio"
	"bytes"
	"math/rand/v2"
	"reflect"
	"syscall"
	"testing"
	"time"
)

// Arguments and variables may contain any byte but zero.
func TestMessagesSurviveTheLink(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	words := func(shortest int) []string {
		words := make([]string, 1+random.IntN(4))
		for i := range words {
			for range shortest + random.IntN(6) {
				words[i] += string([]byte{byte(1 + random.IntN(255))})
			}
		}
		return words
	}
	flip := func() bool { return random.IntN(2) == 0 }
	for range 500 {
		job := Job{words(0), words(1), time.Duration(random.Int64()), time.Second, time.Minute, flip(), flip(), nil}
		o := order{never, flip(), notice{syscall.SIGTERM, now(), byWitness}}
		rep := report{ended, 7, syscall.ENOENT, Result{3, syscall.SIGKILL, flip(), flip(), flip()}}
		var wire bytes.Buffer
		job.write(&wire)
		o.write(&wire)
		rep.write(&wire)

		r := bufio.NewReader(&wire)
		if got, err := readJob(r); err != nil || !reflect.DeepEqual(got, job) {
			t.Fatalf("got %#v, %v, want %#v", got, err, job)
		}
		if got, err := readOrder(r); err != nil || got != o {
			t.Fatalf("got %v, %v, want %v", got, err, o)
		}
		if got, err := readReport(r); err != nil || got != rep {
			t.Fatalf("got %v, %v, want %v", got, err, rep)
		}
	}
}
