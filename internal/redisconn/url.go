package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

var (
	// clientParams are the parameters that go-redis knows for all kinds of clients.
	clientParams = []string{
		"client_name", "protocol", "dial_timeout", "read_timeout", "write_timeout", "max_retries", "min_retry_backoff", "max_retry_backoff",
		"pool_size", "pool_timeout", "pool_fifo", "min_idle_conns", "max_idle_conns", "max_active_conns", "max_concurrent_dials",
		"conn_max_idle_time", "conn_max_lifetime", "conn_max_lifetime_jitter",
		"pipeline_pool_size", "pipeline_read_buffer_size", "pipeline_write_buffer_size",
	}

	// ServerParams are the parameters of a URL that NewClient reads.
	ServerParams = slices.Concat([]string{"db", "skip_verify"}, clientParams, []string{"idle_timeout", "max_conn_age"})

	// SentinelParams are those that NewSentinelClient reads.
	SentinelParams = slices.Concat([]string{"sentinel_user", "sentinel_password", "sentinel_password_file", "db", "skip_verify"}, clientParams)

	// ClusterParams are those that NewClusterClient reads.
	ClusterParams = slices.Concat([]string{"skip_verify"}, clientParams)
)

// dialTimeout is well below the usual TTLs. With its grace, a handshake gets as much time as go-redis gives it.
const dialTimeout, handshakeGrace = 2 * time.Second, 3 * time.Second

// maxIdleTime is below the four minutes after which gateways drop a connection. Keepalives do not get past a proxy.
const maxIdleTime = 3 * time.Minute

// These are the defaults of go-redis.
const readTimeout, poolTimeout = 5 * time.Second, 6 * time.Second

// NewClient returns a client for one host of u, with the settings that redisbackend.New recommends.
func NewClient(u *serverurl.URL, host string) (*redis.Client, error) {
	o, err := serverOptions(u, u.Path)
	if err != nil {
		return nil, err
	}
	o.Network, o.Addr = "", host // go-redis takes an address that begins with / for a unix socket
	return newPooledClient(u, o), nil
}

// NewSentinelClient returns a client for the primary that the Sentinels of u know by the name in
// its path, and the Locator through which the client finds it.
func NewSentinelClient(u *serverurl.URL) (*redis.Client, *Locator, error) {
	primary, db, _ := strings.Cut(u.Path, "/")
	if primary == "" {
		return nil, nil, errors.New("the name of the primary must follow the Sentinels, as in redis+sentinel://host/mymaster")
	}
	s, err := serverOptions(u, db)
	if err != nil {
		return nil, nil, err
	}
	o, err := redis.ParseFailoverURL(forGoRedis(u, "", clientParams))
	if err != nil {
		return nil, nil, err
	}
	o.SentinelAddrs, o.MasterName = slices.Clone(u.Hosts), primary // go-redis reorders them
	logInToSentinels(o, u)
	o.CredentialsProviderContext, o.DB, o.TLSConfig = s.CredentialsProviderContext, s.DB, s.TLSConfig
	lim := new(dialLimit)
	locator := newLocator(lim, newDialer(*u, s, lim), s.DialTimeout)
	o.Dialer, o.ConnMaxIdleTime, o.ContextTimeoutEnabled = locator.connectOrRecord, s.ConnMaxIdleTime, true
	// The lookup and the dial have limits of their own. Two tries outlast a short stall; more would hide why they fail.
	o.DialTimeout, o.DialerRetries, o.DialerRetryTimeout = 5*s.DialTimeout, 2, time.Millisecond
	// While go-redis chooses a Sentinel, it waits for the silent ones. So these get less time than the primary.
	read := max(cmp.Or(s.ReadTimeout, readTimeout), 0) // 0 is no limit
	o.ReadTimeout, o.WriteTimeout, o.PoolTimeout = min(s.DialTimeout/2, cmp.Or(read, readTimeout)), 0, cmp.Or(o.PoolTimeout, poolTimeout)
	joinPools(u, &o.PoolSize, &o.PipelinePoolSize)
	base := redis.NewFailoverClient(o)
	locator.failover = base.Options().Dialer
	base.AddHook(dialer(locator.dialPrimary)) // for the pool, which the copy shares
	c := base.WithTimeout(read)
	c.Options().Dialer, c.Options().WriteTimeout = locator.dialPrimary, max(cmp.Or(s.WriteTimeout, read), 0)
	return addHooks(u, c, lim), locator, nil
}

// OptionsBehindSentinels returns the options for one server of a URL with Sentinels: for a Sentinel
// itself, or else for a server with data.
func OptionsBehindSentinels(u *serverurl.URL, addr string, sentinel bool) (*redis.Options, error) {
	o, err := serverOptions(u, "")
	if err != nil {
		return nil, err
	}
	if o.Addr = addr; sentinel {
		o.DB, o.CredentialsProviderContext = 0, func(context.Context) (string, string, error) {
			return u.Param("sentinel_user"), u.Param("sentinel_password"), nil
		}
	}
	return o, nil
}

// NewClusterClient returns a client for the Cluster to which the hosts of u belong.
func NewClusterClient(u *serverurl.URL) (*redis.ClusterClient, error) {
	if u.Path != "" && u.Path != "0" {
		return nil, errors.New("nothing may follow the hosts of a Cluster, which has only one database")
	}
	s, err := serverOptions(u, "")
	if err != nil {
		return nil, err
	}
	o, err := redis.ParseClusterURL(forGoRedis(u, "", clientParams))
	if err != nil {
		return nil, err
	}
	o.Addrs = slices.Clone(u.Hosts)
	o.CredentialsProviderContext, o.TLSConfig = s.CredentialsProviderContext, s.TLSConfig
	o.Dialer, o.DialTimeout, o.ConnMaxIdleTime, o.ContextTimeoutEnabled = s.Dialer, s.DialTimeout, s.ConnMaxIdleTime, true
	o.DisableRoutingPolicies = true // or the first command would wait for COMMAND from a random node, even a dead one
	o.DialerRetries = 1             // a call must have time left for another node
	first := &hedger{u: u}
	o.NewClient = func(node *redis.Options) *redis.Client {
		c := newPooledClient(u, node)
		c.AddHook(first.hook(node.Addr))
		return c
	}
	return redis.NewClusterClient(o), nil
}

var errPoolSize = errors.New("pool_size must be from 0 to 65536, and no other number of connections may be larger")

// serverOptions returns the options for any one server of u.
func serverOptions(u *serverurl.URL, db string) (*redis.Options, error) {
	if db = strings.Trim(db, "/"); strings.Trim(db, "+-0123456789") != "" {
		return nil, errors.New("invalid database number: the path must end with a number, such as /0, or with nothing")
	}
	if n, _ := strconv.Atoi(u.Param("pool_size")); n < 0 {
		return nil, errPoolSize
	}
	o, err := redis.ParseURL(forGoRedis(u, db, ServerParams))
	if err != nil {
		return nil, invalidParam(u, err)
	}
	// go-redis would panic, or allocate whatever it is told to.
	switch {
	case max(o.PoolSize, o.MinIdleConns, o.MaxConcurrentDials, o.PipelinePoolSize) > 1<<16:
		return nil, errPoolSize
	case max(o.PipelineReadBufferSize, o.PipelineWriteBufferSize) > 1<<24:
		return nil, errors.New("the size of a buffer must be at most 16777216")
	}
	if u.TLS != nil {
		skipVerify := o.TLSConfig.InsecureSkipVerify
		o.TLSConfig = u.TLS.Clone()
		o.TLSConfig.InsecureSkipVerify = skipVerify
	}
	o.CredentialsProviderContext = func(context.Context) (string, string, error) { return u.User, u.Password(), nil }
	o.DialTimeout, o.ContextTimeoutEnabled = cmp.Or(max(o.DialTimeout, 0), dialTimeout), true
	o.Dialer, o.ConnMaxIdleTime = newDialer(*u, o, new(dialLimit)), cmp.Or(o.ConnMaxIdleTime, maxIdleTime)
	o.MaintNotificationsConfig = maintenanceConfig()
	return o, nil
}

// invalidParam replaces an error of go-redis's parser, which quotes a value. After a slip, that may
// contain a password.
func invalidParam(u *serverurl.URL, err error) error {
	for _, name := range ServerParams {
		if _, err := redis.ParseURL(forGoRedis(u, "", []string{name})); err != nil {
			return fmt.Errorf("invalid %s: go-redis takes numbers, times such as 500ms, and true or false, and skip_verify only with TLS", name)
		}
	}
	return err
}

// forGoRedis returns a URL with the database and these parameters of u, and without credentials.
func forGoRedis(u *serverurl.URL, db string, params []string) string {
	query := url.Values{}
	for _, name := range params {
		if value := u.Param(name); name == "client_name" && value != "" {
			query.Set(name, value)
		} else if value != "" {
			query.Set(name, strings.ToLower(value))
		}
	}
	scheme := "redis"
	if u.TLS != nil {
		scheme = "rediss"
	}
	return scheme + "://localhost/" + db + "?" + query.Encode()
}
