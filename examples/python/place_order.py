"""Stores an order and publishes its event in one transaction."""

import json
import os
import sys
from uuid import UUID

import psycopg


def place_order(connection: psycopg.Connection, order_id: str, item: str) -> UUID:
    """Returns the event's id. If any statement fails, no webhook is sent."""
    with connection.transaction():
        [row] = connection.execute(
            "SELECT surehook.outbox_publish_json(%s, %s, %s)",
            ("order.placed", order_id, json.dumps({"order_id": order_id, "item": item})),
        )
        event_id: UUID = row[0]
        connection.execute("INSERT INTO orders (order_id, item) VALUES (%s, %s)", (order_id, item))
    return event_id


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit("usage: place_order.py ORDER_ID ITEM")
    with psycopg.connect(os.environ.get("DATABASE_URL", ""), autocommit=True) as connection:
        print(place_order(connection, sys.argv[1], sys.argv[2]))


if __name__ == "__main__":
    main()
