package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestPermanent(t *testing.T) {
	for text, want := range map[string]bool{
		"NOAUTH Authentication required.":                    true,
		"WRONGPASS invalid username-password pair":           true,
		"NOPERM this user has no permissions to run 'eval'":  true,
		"ERR unknown command 'EVALSHA', with args beginning": true,
		// Without a login, the server refuses long commands before it reads them.
		"ERR Protocol error: unauthenticated multibulk length": true,
		// A script may not use a command: the text of Redis 7.0, of 6.2 and of 7.2.
		"ERR The user executing the script can't run this command or subcommand script: 1, on @user_script:1.":                       true,
		"ERR Error running script (call to f_1): @user_script:1: The user executing the script can't run this command or subcommand": true,
		"ERR ACL failure in script: User u has no permissions to run the 'del' command script: 1, on @user_script:1.":                true,
		// A disabled command on Valkey, and one that a provider keeps from scripts.
		"ERR Unknown command called from script":                                           true,
		"ERR This Valkey command is not allowed from script":                               true,
		"ERR This Redis command is not allowed from script script: 1, on @user_script:13.": true,
		"READONLY You can't write against a read only replica.":                            false,
		"LOADING Redis is loading the dataset in memory":                                   false,
		"MASTERDOWN Link with MASTER is down":                                              false,
		"CLUSTERDOWN The cluster is down":                                                  false,
		"TRYAGAIN Multiple keys request during rehashing of slot":                          false,
		"MOVED 1 127.0.0.1:1":                                                              false,
		"ASK 1 127.0.0.1:1":                                                                false,
		"BUSY Redis is busy running a script.":                                             false,
		"OOM command not allowed when used memory > 'maxmemory'.":                          false,
		"MISCONF Redis is configured to save RDB snapshots":                                false,
		"NOREPLICAS Not enough good replicas to write.":                                    false,
		"NOSCRIPT No matching script. Please use EVAL.":                                    false,
		"ERR max number of clients reached":                                                false,
		"dial tcp 127.0.0.1:1: connect: connection refused":                                false,
		"ERR Error running script (call to f_1): @user_script:1: -READONLY You can't write against a read only replica.": false,
	} {
		for _, err := range []error{errors.New(text), fmt.Errorf("wrapped: %w", errors.New(text))} {
			if got := Permanent(err); got != want {
				t.Errorf("Permanent(%q) = %t", err, got)
			}
			var p *driver.PermanentError
			if got := Classify(err); errors.As(got, &p) != want || !errors.Is(got, err) {
				t.Errorf("Classify(%q) = %#v", err, got)
			}
		}
	}
	if !Permanent(&tls.CertificateVerificationError{Err: errors.New("x")}) || !Permanent(redis.ErrClosed) {
		t.Error("a bad certificate or a closed client is not permanent")
	}
	if Permanent(nil) || Classify(nil) != nil || Permanent(context.DeadlineExceeded) {
		t.Error("nil or a deadline is permanent")
	}
	once := Classify(redis.ErrClosed)
	if Classify(once) != once {
		t.Error("a PermanentError was wrapped again")
	}
}

func client(t *testing.T) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// echo returns a script that no server knows yet.
func echo(t *testing.T) *Script {
	return NewScript("-- " + testbed.Name(t) + "\nreturn {KEYS[1], ARGV[1], ARGV[2]}")
}

func TestRun(t *testing.T) {
	c, s := client(t), echo(t)
	for range 2 { // the server knows the script only the second time
		sends := &Sends{}
		r := s.Run(t.Context(), c, []string{"k"}, "a", sends)
		if r.Err != nil || fmt.Sprint(r.Value) != "[k a 0]" {
			t.Errorf("Run = %v", r)
		}
		if sends.Count() != 1 || sends.MayArriveLate() {
			t.Errorf("%d sends, want one", sends.Count())
		}
	}
}

func TestRunAll(t *testing.T) {
	c := client(t)
	known, unknown := echo(t), NewScript("-- "+testbed.Name(t)+"\nreturn ARGV[1]")
	if err := known.Run(t.Context(), c, []string{"k"}, "a", "b").Err; err != nil {
		t.Fatal(err)
	}
	failing := NewScript("return redis.error_reply('NOPE no')")
	replies, pongs := RunAll(t.Context(), c, []Call{
		{Script: known, Keys: []string{"k1"}, Args: []any{"a", &Sends{}}},
		{Script: unknown, Args: []any{"x"}},
		{Script: failing},
		{Script: known, Keys: []string{"k2"}, Args: []any{"c", &Sends{TTL: time.Second, Before: true}}},
		{Script: unknown, Args: []any{"y"}},
	}, func(p redis.Pipeliner) *redis.Cmd { return p.Do(t.Context(), "PING") })
	if got := fmt.Sprintf("%v %v %v %v", replies[0].Value, replies[1].Value, replies[3].Value, replies[4].Value); got != "[k1 a 0] x [k2 c 1000] y" {
		t.Errorf("replies are %v", replies)
	}
	for i, r := range replies {
		if i == 2 && (r.Err == nil || !strings.HasPrefix(r.Err.Error(), "NOPE")) || i != 2 && r.Err != nil {
			t.Errorf("reply %d: error %v", i, r.Err)
		}
	}
	if len(pongs) != 2 || pongs[1].Value != "PONG" {
		t.Errorf("the extra replies are %v, want one for each of 2 pipelines", pongs)
	}
}

// go-redis reports a refused handshake only as the error of the whole pipeline.
func TestRunAllWithWrongPassword(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr(), Username: "stranger", Password: "wrong"})
	defer c.Close()
	replies, _ := RunAll(t.Context(), c, []Call{{Script: echo(t)}, {Script: echo(t)}}, nil)
	for _, r := range replies {
		if !redis.HasErrorPrefix(r.Err, "WRONGPASS") {
			t.Errorf("reply is %v, want WRONGPASS", r)
		}
	}
}

// go-redis repeats a pipeline whose last reply was lost, and fails. Then the first command has a
// value of the first copy and the error of the second.
func TestValueOfEarlierCopyIsIgnored(t *testing.T) {
	cmd := redis.NewCmd(t.Context())
	cmd.SetVal("held")
	cmd.SetErr(io.EOF)
	if r := ReplyTo(cmd); r.Value != nil || !errors.Is(r.Err, io.EOF) {
		t.Errorf("result is %v", r)
	}
}

func TestSendsCountsCopies(t *testing.T) {
	proxy := testbed.Redis(t).Proxy(t)
	c := redis.NewClient(&redis.Options{Addr: proxy.Addr()})
	defer c.Close()
	s := echo(t)
	if err := s.Run(t.Context(), c, []string{"k"}, "a", "b").Err; err != nil {
		t.Fatal(err)
	}
	proxy.FailReplies(1)
	sends := &Sends{TTL: time.Second}
	r := s.Run(t.Context(), c, []string{"k"}, "a", sends)
	if r.Err != nil || fmt.Sprint(r.Value) != "[k a 1000]" {
		t.Errorf("Run = %v; want the argument of the second copy", r)
	}
	if sends.Count() != 2 || !sends.MayArriveLate() {
		t.Errorf("%d sends, want two", sends.Count())
	}
}

// The reply to the first copy is lost, and the reply to the second is NOSCRIPT. The third copy
// contains the text of the script. So the server may have run the first and the third.
func TestSendsWithUnknownScript(t *testing.T) {
	sends := &Sends{TTL: time.Second}
	send := func() {
		if _, err := sends.MarshalBinary(); err != nil {
			t.Fatal(err)
		}
	}
	send()
	send()
	forgetSend([]any{"owner", sends})
	send()
	if sends.Count() != 2 || !sends.MayArriveLate() {
		t.Errorf("%d sends, want two", sends.Count())
	}
}

// The lifetime of a tombstone is the TTL of the lock, but at most maxLate.
func TestTombstoneLifetime(t *testing.T) {
	for ttl, want := range map[time.Duration]string{
		10 * time.Millisecond: "10",
		30 * time.Second:      "30000",
		24 * time.Hour:        "180000",
	} {
		if got, err := (&Sends{TTL: ttl, Before: true}).MarshalBinary(); err != nil || string(got) != want {
			t.Errorf("TTL %v: the tombstone lives for %s ms, want %s (error %v)", ttl, got, want, err)
		}
	}
}

// A hook of go-redis may wrap the server's errors.
func TestWrappedNoScript(t *testing.T) {
	c := client(t)
	c.AddHook(wrapErrors{})
	if r := echo(t).Run(t.Context(), c, []string{"k"}, "a", "b"); r.Err != nil || fmt.Sprint(r.Value) != "[k a b]" {
		t.Errorf("Run: %+v", r)
	}
}

type wrapErrors struct{}

func (wrapErrors) DialHook(next redis.DialHook) redis.DialHook { return next }

func (wrapErrors) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (wrapErrors) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := next(ctx, cmd); err != nil {
			return fmt.Errorf("traced: %w", err)
		}
		return nil
	}
}
