package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/membackend"
)

// A holder is paused and loses its lock. When it goes on, the database refuses its write.
func ExampleSQL_Do() {
	ctx := context.Background()
	db, err := sql.Open("sqlite3", ":memory:") // PostgreSQL works in the same way
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // each connection would have a database of its own

	var ledger fence.SQL
	for _, statement := range []string{
		ledger.Schema(),
		"CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT)",
		"INSERT INTO account VALUES (7, 100)",
	} {
		if _, err := db.Exec(statement); err != nil {
			log.Fatal(err)
		}
	}

	withdraw := func(lock *distlock.Lock, amount int) error {
		return ledger.Do(ctx, db, lock.Name(), lock.Token(), func(tx *sql.Tx) error {
			_, err := tx.Exec("UPDATE account SET balance = balance - $1 WHERE id = 7", amount)
			return err
		})
	}

	store := membackend.NewStore()
	client, err := membackend.New(store)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	paused, _ := client.Lock(ctx, "account/7")
	defer paused.Unlock()
	store.Revoke("account/7")
	next, _ := client.Lock(ctx, "account/7")
	defer next.Unlock()

	fmt.Println("next holder:", withdraw(next, 30))
	fmt.Println("late write refused:", errors.Is(withdraw(paused, 30), fence.ErrStale))
	// Output:
	// next holder: <nil>
	// late write refused: true
}

// A transaction that only reads must commit too, since a rollback would take its claim back.
func ExampleSQL_Claim() {
	ctx := context.Background()
	db, err := sql.Open("sqlite3", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1)
	var ledger fence.SQL
	if _, err := db.Exec(ledger.Schema() + "; CREATE TABLE account AS SELECT 7 AS id, 100 AS balance"); err != nil {
		log.Fatal(err)
	}

	read := func(token distlock.Token) (balance int, err error) {
		tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable})
		if err != nil {
			return 0, err
		}
		defer tx.Rollback()
		if err := ledger.Claim(ctx, tx, "account/7", token); err != nil {
			return 0, err
		}
		if err := tx.QueryRow("SELECT balance FROM account WHERE id = 7").Scan(&balance); err != nil {
			return 0, err
		}
		return balance, tx.Commit()
	}
	fmt.Println(read(64))
	fmt.Println(read(32)) // an earlier holder
	// Output:
	// 100 <nil>
	// 0 fence: a later holder has claimed the data: lock "account/7", our token 32, latest token 64; if new holders are refused too, as after a change of backend or a restore, raise the fence's generation
}

// MySQL has the same methods as SQL. Open db with the driver github.com/go-sql-driver/mysql.
func ExampleMySQL_Do() {
	var ledger fence.MySQL
	withdraw := func(ctx context.Context, db *sql.DB, lock *distlock.Lock, amount int) error {
		return ledger.Do(ctx, db, lock.Name(), lock.Token(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - ? WHERE id = 7", amount)
			return err
		})
	}
	_ = withdraw

	fmt.Println(ledger.Schema()) // for your migrations
	// Output:
	// CREATE TABLE IF NOT EXISTS distlock_fence (
	// 	name       VARBINARY(512) NOT NULL PRIMARY KEY,
	// 	generation BIGINT         NOT NULL,
	// 	token      BIGINT         NOT NULL
	// ) ENGINE=InnoDB
}

// A service keeps balances in memory. Its clients send the tokens of their locks.
func ExampleGuard() {
	var guard fence.Guard
	balances := map[string]int{"account/7": 100}
	withdraw := func(account string, token distlock.Token, amount int) error {
		return guard.Do(account, token, func() error {
			balances[account] -= amount
			return nil
		})
	}
	fmt.Println(withdraw("account/7", 64, 30))
	fmt.Println(withdraw("account/7", 32, 30)) // from an earlier holder
	// Output:
	// <nil>
	// fence: a later holder has claimed the data: lock "account/7", our token 32, latest token 64; if new holders are refused too, as after a change of backend or a restore, raise the fence's generation
}
