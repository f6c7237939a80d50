package redisconn

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

// A SentinelView is what one Sentinel knows. It also lists the replicas and Sentinels that are down.
type SentinelView struct {
	Primary  string
	Replicas []string
	Peers    map[string]string // the other Sentinels: their addresses, by their IDs
}

// ErrNoLists is the error of a Sentinel that tells only the primary's address.
var ErrNoLists = errors.New("the user may not list the replicas and the other Sentinels")

// A SentinelConn is one connection to a Sentinel. Close it after an error.
type SentinelConn struct {
	conn   net.Conn
	client *redis.Client // a SentinelClient has no pipelines
	name   string        // of the primary
}

// DialSentinel connects to the Sentinel at addr, with the settings of u.
func DialSentinel(ctx context.Context, u *serverurl.URL, addr string) (*SentinelConn, error) {
	o, err := serverOptions(u, "")
	if err != nil {
		return nil, err
	}
	conn, err := o.Dialer(ctx, "tcp", addr) // go-redis would log a failure, and dial on after the end of ctx
	if err != nil {
		return nil, err
	}
	var login redis.FailoverOptions
	logInToSentinels(&login, u)
	name, _, _ := strings.Cut(u.Path, "/")
	return &SentinelConn{conn: conn, name: name, client: redis.NewClient(&redis.Options{
		Addr:     conn.RemoteAddr().String(), // NewClient would look up a name
		Dialer:   func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		Username: login.SentinelUsername, Password: login.SentinelPassword, OnConnect: login.OnConnect,
		Protocol: 2, DisableIdentity: true, MaxRetries: -1, PipelinePoolSize: -1, ContextTimeoutEnabled: true,
	})}, nil
}

// Close closes the connection.
func (c *SentinelConn) Close() { _, _ = c.client.Close(), c.conn.Close() }

// View asks the Sentinel, in one round trip. It needs only the commands of the documented ACL rules.
func (c *SentinelConn) View(ctx context.Context) (v SentinelView, _ error) {
	defer context.AfterFunc(ctx, func() { c.conn.Close() })() // go-redis heeds only a deadline
	primary := redis.NewStringSliceCmd(ctx, "sentinel", "get-master-addr-by-name", c.name)
	replicas := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "replicas", c.name)
	peers := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "sentinels", c.name)
	p := c.client.Pipeline()
	_ = p.BatchProcess(ctx, primary, replicas, peers) // this only queues them
	_, err := p.Exec(ctx)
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
