"""A JSON client, and a receiver that records every request."""

import json
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from .processes import TIMEOUT_S


@dataclass
class Request:
    path: str
    headers: dict[str, str]  # Names are lower case.
    body: bytes
    received_at: float = field(default_factory=time.time, compare=False)

    @property
    def payload(self) -> Any:
        return json.loads(self.body)


def call(url: str, body: Any = None, method: str | None = None, **headers: str) -> Any:
    """Returns the decoded response. The default method is GET, or POST if there is a body."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json", **headers}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S) as response:
        return json.loads(response.read() or "null")


@contextmanager
def recorder(
    port: int = 0, status: int = 204, gate: threading.Event | None = None, address: str = "127.0.0.1"
) -> Iterator[tuple[str, list[Request]]]:
    """Yields a URL and the growing list of requests sent to it. Responses wait until `gate` is set."""
    requests: list[Request] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            requests.append(Request(self.path, {name.lower(): value for name, value in self.headers.items()}, body))
            if gate:
                gate.wait(TIMEOUT_S)
            self.send_response_only(status)
            self.end_headers()

    with ThreadingHTTPServer((address, port), Handler) as httpd:
        thread = threading.Thread(target=httpd.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"http://{address}:{httpd.server_port}/", requests
        finally:
            httpd.shutdown()
            thread.join()
