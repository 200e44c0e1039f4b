// Command place-order stores an order and publishes its event in one transaction.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
)

type order struct {
	ID   string `json:"order_id"`
	Item string `json:"item"`
}

// placeOrder returns the event's id. If any statement fails, no webhook is sent.
func placeOrder(ctx context.Context, conn *pgx.Conn, o order) (string, error) {
	payload, err := json.Marshal(o)
	if err != nil {
		return "", fmt.Errorf("encode order %s: %w", o.ID, err)
	}
	var eventID string
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		row := tx.QueryRow(ctx, "SELECT surehook.outbox_publish_json($1, $2, $3)", "order.placed", o.ID, string(payload))
		if err := row.Scan(&eventID); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "INSERT INTO orders (order_id, item) VALUES ($1, $2)", o.ID, o.Item)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("place order %s: %w", o.ID, err)
	}
	return eventID, nil
}

func run(ctx context.Context, args []string) error {
	if len(args) != 2 {
		return errors.New("usage: place-order ORDER_ID ITEM")
	}
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	eventID, err := placeOrder(ctx, conn, order{ID: args[0], Item: args[1]})
	if err != nil {
		return err
	}
	fmt.Println(eventID)
	return nil
}

func main() {
	if err := run(context.Background(), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}
