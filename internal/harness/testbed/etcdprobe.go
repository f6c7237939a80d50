package testbed

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
)

// etcdProbe asks etcd for its state. It reads the pages for monitoring, which need no user. Unlike
// the etcd client, it also needs no permanent connections and goroutines.
type etcdProbe struct{ tls tlsMode }

func (p etcdProbe) url(addr string) string {
	if p.tls == noTLS {
		return "http://" + addr
	}
	return "https://" + addr
}

func (p etcdProbe) get(ctx context.Context, addr, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url(addr)+path, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: p.tls.clientConfig()}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", path, resp.Status, bytes.TrimSpace(text))
	}
	return text, nil
}

// ready lets etcd make a linearizable read, which succeeds only with a leader and a quorum.
func (p etcdProbe) ready(ctx context.Context, addr string) error {
	_, err := p.get(ctx, addr, "/health?exclude=NOSPACE")
	return err
}

var loginsMetric = regexp.MustCompile(`\ngrpc_server_started_total\{grpc_method="Authenticate".*\} (\S+)`)

// EtcdLogins returns how many logins an etcd server has begun since its last start.
func (s *Server) EtcdLogins(ctx context.Context) (float64, error) {
	page, err := etcdProbe{s.tls}.get(ctx, s.addr, "/metrics")
	if err != nil {
		return 0, err
	}
	m := loginsMetric.FindSubmatch(page)
	if m == nil {
		return 0, fmt.Errorf("testbed: etcd at %s has no metric for logins", s.addr)
	}
	return strconv.ParseFloat(string(m[1]), 64)
}

// raftStatus is how a member sees itself.
type raftStatus struct {
	ID    string `json:"id"` // as in the messages between members
	State string `json:"raftState"`
}

func (p etcdProbe) status(ctx context.Context, addr string) (raftStatus, error) {
	page, err := p.get(ctx, addr, "/debug/vars")
	if err != nil {
		return raftStatus{}, err
	}
	var vars struct {
		Raft raftStatus `json:"raft.status"`
	}
	err = json.Unmarshal(page, &vars)
	return vars.Raft, err
}

func (p etcdProbe) leads(ctx context.Context, addr string) (bool, error) {
	status, err := p.status(ctx, addr)
	return status.State == "StateLeader", err
}
