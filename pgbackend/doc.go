// Package pgbackend keeps locks in a table of PostgreSQL.
//
//	import _ "example.com/distlock/pgbackend"
//
//	client, err := distlock.Open(ctx, "postgres://app@db.example.com/shop")
//
// A lock is a row with an owner and an expiry. Unlike an advisory lock, it belongs to no connection. So it
// outlasts a restart of the server, works through PgBouncer in transaction mode, and is not given to a rival before
// its holder has stopped. A promoted standby may lack some locks, so it grants none until their holders have stopped.
// Nor does a server that has come back empty, except on loopback.
// docs/deploying/postgres.md says what is promised, and how to set up the database.
//
// The backend has exclusive locks, tokens, marks, Inspect and lists. It has no shared locks. Waiters poll, and are served
// in about their order.
package pgbackend
