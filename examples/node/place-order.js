// Stores an order and publishes its event in one transaction.

import pg from "pg";

// Returns the event's id. If any statement fails, no webhook is sent.
async function placeOrder(pool, orderId, item) {
  // A transaction needs one client: pool.query() can use another connection for each statement.
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    const { rows } = await client.query("SELECT surehook.outbox_publish_json($1, $2, $3) AS event_id", [
      "order.placed",
      orderId,
      JSON.stringify({ order_id: orderId, item }),
    ]);
    await client.query("INSERT INTO orders (order_id, item) VALUES ($1, $2)", [orderId, item]);
    await client.query("COMMIT");
    return rows[0].event_id;
  } catch (error) {
    await client.query("ROLLBACK");
    throw error;
  } finally {
    client.release();
  }
}

const args = process.argv.slice(2);
if (args.length !== 2) {
  console.error("usage: place-order.js ORDER_ID ITEM");
  process.exit(1);
}
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
try {
  console.log(await placeOrder(pool, ...args));
} finally {
  await pool.end();
}
