package main

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

func TestRedisHeadroomWithoutSections(t *testing.T) {
	const info = "maxclients:10\r\nconnected_clients:3\r\n"
	node := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Protocol: 2, DisableIdentity: true, Dialer: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			request := make([]byte, 1024)
			for n, err := server.Read(request); err == nil; n, err = server.Read(request) {
				if strings.Contains(string(request[:n]), "info") {
					fmt.Fprintf(server, "$%d\r\n%s\r\n", len(info), info)
				} else {
					fmt.Fprint(server, "-ERR unknown command\r\n")
				}
			}
		}()
		return client, nil
	}})
	defer node.Close()
	if c := redisHeadroom(t.Context(), []redis.UniversalClient{node}); c.Free != 8 {
		t.Errorf("got %+v, want 8 free connections", c)
	}
}
