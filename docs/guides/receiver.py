"""Verifies webhooks, and stores each one once. Usage: python3 receiver.py PORT DATABASE SECRET..."""

import base64
import hashlib
import hmac
import json
import re
import sqlite3
import sys
import time
from email.message import Message
from http.server import BaseHTTPRequestHandler, HTTPServer

TOLERANCE_S = 300
BODY_BYTES_MAX = 5 * 1024 * 1024


def standard_key(secret: str) -> bytes:
    return base64.b64decode(secret[6:], validate=True) if secret.startswith("whsec_") else secret.encode()


def mac(key: bytes, data: bytes) -> hmac.HMAC:
    return hmac.new(key, data, hashlib.sha256)


def verify(headers: Message, body: bytes, secrets: list[str], now_s: float) -> str:
    """Returns the idempotency key, or raises ValueError."""

    def one(name: str) -> str:
        values = headers.get_all(name, [])
        if len(values) != 1:
            raise ValueError(f"the header {name} must appear exactly once")
        return values[0]

    webhook_id, timestamp = one("X-Webhook-Id"), one("webhook-timestamp")
    x_signature, signatures = one("X-Signature"), one("webhook-signature")
    if not re.fullmatch(r"[!-\-/-~]{1,200}", webhook_id) or one("webhook-id") != webhook_id:
        raise ValueError("the ids are malformed or differ")
    if not re.fullmatch(r"[1-9][0-9]{0,15}", timestamp) or abs(now_s - int(timestamp)) > TOLERANCE_S:
        raise ValueError("the delivery is too old or too new")
    if not re.fullmatch(r"[0-9a-f]{64}", x_signature):
        raise ValueError("X-Signature is malformed")
    if not any(hmac.compare_digest(mac(s.encode(), body).hexdigest(), x_signature) for s in secrets):
        raise ValueError("X-Signature is wrong")
    signed = f"{webhook_id}.{timestamp}.".encode() + body
    entries = [entry[3:].encode() for entry in signatures.split(" ") if entry.startswith("v1,")]
    wanted = [base64.b64encode(mac(standard_key(s), signed).digest()) for s in secrets]
    if not any(hmac.compare_digest(w, e) for w in wanted for e in entries):
        raise ValueError("webhook-signature is wrong")
    return webhook_id


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        length = int(self.headers.get("Content-Length", -1))
        if not 0 <= length <= BODY_BYTES_MAX:
            return self.respond(413)
        body = self.rfile.read(length)
        try:
            webhook_id = verify(self.headers, body, SECRETS, time.time())
        except ValueError as error:
            return self.respond(401, str(error))
        # The table is also the work queue, so the id and the work commit together.
        with DATABASE:
            new = DATABASE.execute(
                "INSERT INTO deliveries (webhook_id, body) VALUES (?, ?) ON CONFLICT DO NOTHING", (webhook_id, body)
            ).rowcount
        if new:
            print("received", json.loads(body).get("ref", "a ping"), flush=True)
        self.respond(202 if new else 409)

    def respond(self, status: int, text: str = "") -> None:
        if status == 413:
            self.close_connection = True
        self.send_response(status)
        if status == 409:
            self.send_header("X-Webhook-Duplicate", "true")
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    PORT, DATABASE, SECRETS = int(sys.argv[1]), sqlite3.connect(sys.argv[2]), sys.argv[3:]
    DATABASE.execute("CREATE TABLE IF NOT EXISTS deliveries (webhook_id TEXT PRIMARY KEY, body BLOB NOT NULL)")
    server = HTTPServer(("127.0.0.1", PORT), Receiver)
    print("listening on port", server.server_port, flush=True)
    server.serve_forever()
