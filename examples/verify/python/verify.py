"""Verifies webhooks with the Standard Webhooks library. Usage: WEBHOOK_SECRET=whsec_... python verify.py PORT"""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks.webhooks import Webhook, WebhookVerificationError

BODY_BYTES_MAX = 5 * 1024 * 1024
webhook = Webhook(os.environ["WEBHOOK_SECRET"])


def receive(body: bytes, headers: dict[str, str]) -> int:
    """Returns the status of the response."""
    try:
        webhook.verify(body, headers)
    except WebhookVerificationError, ValueError:
        return 401
    # A real receiver stores the id and queues the work here.
    print("verified", headers["webhook-id"], flush=True)
    return 202


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        if 0 <= length <= BODY_BYTES_MAX:
            headers = {name.lower(): value for name, value in self.headers.items()}
            self.send_response(receive(self.rfile.read(length), headers))
        else:
            self.send_response(413)
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
