package redisconn

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"example.com/distlock/internal/lib/serverurl"
)

// A SentinelView is what one Sentinel knows. It also lists the replicas and Sentinels that are down.
type SentinelView struct {
	Primary  string
	Replicas []string
	Peers    map[string]string // the other Sentinels: their addresses, by their IDs
}

// ErrNoLists is the error of a Sentinel that tells only the primary's address.
var ErrNoLists = errors.New("the user may not list the replicas and the other Sentinels")

// ViewOf asks the Sentinel at addr about the primary of u, on a connection of its own. It needs only the commands
// of the documented ACL rules.
func ViewOf(ctx context.Context, u *serverurl.URL, addr string) (v SentinelView, _ error) {
	o, err := serverOptions(u, "")
	if err != nil {
		return v, err
	}
	conn, err := o.Dialer(ctx, "tcp", addr) // go-redis would log a failure, and dial on after the end of ctx
	if err != nil {
		return v, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	var login redis.FailoverOptions
	logInToSentinels(&login, u)
	c := redis.NewClient(&redis.Options{ // a SentinelClient has no pipelines
		Addr: addr, Dialer: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		Username: login.SentinelUsername, Password: login.SentinelPassword, OnConnect: login.OnConnect,
		Protocol: 2, DisableIdentity: true, MaxRetries: -1, PipelinePoolSize: -1, ContextTimeoutEnabled: true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	defer c.Close()

	name, _, _ := strings.Cut(u.Path, "/")
	primary := redis.NewStringSliceCmd(ctx, "sentinel", "get-master-addr-by-name", name)
	replicas := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "replicas", name)
	peers := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "sentinels", name)
	p := c.Pipeline()
	_ = p.BatchProcess(ctx, primary, replicas, peers) // this only queues them
	_, err = p.Exec(ctx)
	switch named := len(primary.Val()) == 2; {
	case errors.Is(err, redis.Nil):
		return v, errors.New("no primary has this name")
	case named && Refused(err):
		return v, ErrNoLists
	case err != nil:
		return v, WithoutArgs(err)
	case !named:
		return v, Unexpected(primary.Val())
	}
	v = SentinelView{Primary: net.JoinHostPort(primary.Val()[0], primary.Val()[1]), Peers: map[string]string{}}
	for _, r := range replicas.Val() {
		v.Replicas = append(v.Replicas, net.JoinHostPort(r["ip"], r["port"]))
	}
	for _, s := range peers.Val() {
		v.Peers[s["runid"]] = net.JoinHostPort(s["ip"], s["port"])
	}
	return v, nil
}
