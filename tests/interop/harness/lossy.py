"""A link for a forge's webhooks that drops a third of them, and repeats or delays others."""

import random
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, HTTPServer

from .follow import send
from .web import Request

FATES = ["dropped", "dropped", "delayed", "repeated", "sent", "sent"]
# Some arrive while surehook waits for them, and others after it has reconstructed their update.
DELAY_S = (0.2, 20)


class LossyLink(HTTPServer):
    """Forwards to a loopback port."""

    def __init__(self, target: int, seed: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.target = target
        self.rng = random.Random(seed)
        self.fates: Counter[str] = Counter()
        self.timers: list[threading.Timer] = []
        # The webhooks that reached the target, in that order.
        self.forwarded: list[Request] = []

    def accept(self, request: Request) -> None:
        fate = self.rng.choice(FATES)
        self.fates[fate] += 1
        if fate in ("sent", "repeated"):
            self.forward(request)
        if fate in ("delayed", "repeated"):
            timer = threading.Timer(self.rng.uniform(*DELAY_S), self.forward, [request])
            timer.start()
            self.timers.append(timer)

    def forward(self, request: Request) -> None:
        # The target may be killed at any time.
        with suppress(ConnectionError, HTTPException):
            send(self.target, "POST", request.path, request.body, request.headers)
            self.forwarded.append(Request(request.path, request.headers, request.body))

    def flush(self) -> None:
        for timer in self.timers:
            timer.join()


class Handler(BaseHTTPRequestHandler):
    server: LossyLink

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.accept(Request(self.path, {name.lower(): value for name, value in self.headers.items()}, body))
        self.send_response_only(204)
        self.end_headers()


@contextmanager
def link_to(port: int, seed: int) -> Iterator[LossyLink]:
    with LossyLink(port, seed) as link:
        thread = threading.Thread(target=link.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield link
        finally:
            link.shutdown()
            thread.join()
            for timer in link.timers:
                timer.cancel()
