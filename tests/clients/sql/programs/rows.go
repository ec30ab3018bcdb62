// Prints the tables, and the rows of a query with a time and a key as parameters.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	connection := must(pgx.Connect(ctx, os.Args[1]))
	must(0, connection.Ping(ctx))
	tables := must(connection.Query(ctx, "select table_schema || '.' || table_name from information_schema.tables"))
	for _, name := range must(pgx.CollectRows(tables, pgx.RowTo[string])) {
		fmt.Println(name)
	}
	rows := must(connection.Query(ctx, os.Args[2], must(time.Parse(time.RFC3339, os.Args[3])), os.Args[4]))
	var (
		at      time.Time
		key     string
		level   float64
		starts  int64
		running bool
		mode    pgtype.Text
	)
	must(pgx.ForEachRow(rows, []any{&at, &key, &level, &starts, &running, &mode}, func() error {
		_, err := fmt.Printf("%d|%s|%v|%d|%t|%s\n", at.Unix(), key, level, starts, running, mode.String)
		return err
	}))
}
