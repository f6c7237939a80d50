package pgbackend_test

import (
	"context"
	"log"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/pgbackend"
)

// fetchToken stands for a call of your provider's SDK. Cache the token and give the call a timeout, since a renewal may
// be waiting for the connection.
func fetchToken(context.Context) (string, error) { return "token", nil }

// If your provider takes an IAM token as the password, supply it in pgx's hook, which runs for each new connection. If
// it has a dialer instead, set config.ConnConfig.DialFunc.
func ExampleNew() {
	config, err := pgxpool.ParseConfig("postgres://app@db.example.com/shop?sslmode=verify-full")
	if err != nil {
		log.Fatal(err)
	}
	config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) (err error) {
		c.Password, err = fetchToken(ctx)
		return err
	}
	client, err := pgbackend.New(config, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}
