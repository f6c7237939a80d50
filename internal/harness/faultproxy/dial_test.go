package faultproxy_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

func TestDialDuringCut(t *testing.T) {
	t.Parallel()
	server, p := startEcho(t), faultproxy.NewDialer()
	defer p.Close()
	addr := server.ln.Addr().String()
	c, err := p.Dial(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	p.Cut()
	io.WriteString(c, "late") // the server takes this for a line when the connection ends
	c.Close()

	ctx, cancel := context.WithTimeout(t.Context(), silence)
	defer cancel()
	if _, err := p.Dial(ctx, "tcp", addr); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Dial during a cut: %v, want a timeout", err)
	}
	if len(server.lines) > 0 {
		t.Error("the request has passed the cut")
	}
	p.Uncut()
	select {
	case <-server.lines:
	case <-time.After(patience):
		t.Error("the request and the end of the connection have not arrived")
	}
}
