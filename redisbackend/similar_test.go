package redisbackend

import (
	"fmt"
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/redisnode"
)

// One name begins with the other, and their messages share a channel.
func TestReleaseWakesNoWaiterOfSimilarName(t *testing.T) {
	t.Parallel()
	longer := "job/0"
	for i := 1; redisnode.Bucket(longer) != redisnode.Bucket("job"); i++ {
		longer = fmt.Sprint("job/", i)
	}
	for _, names := range [][2]string{{"job", longer}, {longer, "job"}} {
		n := open(t, testbed.Redis(t).Addr(), nil)
		bystander, stopBystander := n.mustSubscribe(names[0])
		released, stop := n.mustSubscribe(names[1])
		wantNotification(t, bystander, "when the channel was subscribed a second time")
		for range 2 { // the second message shows that the first was passed on completely
			n.takeTurn(names[1])
			wantNotification(t, released, "after the release")
		}
		if len(bystander) > 0 {
			t.Errorf("a release of %s has woken the waiters of %s", names[1], names[0])
		}
		stop()
		stopBystander()
	}
}
