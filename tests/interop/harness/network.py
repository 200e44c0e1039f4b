"""Self-signed certificates, a raw HTTP client, and a proxy that tunnels to one loopback port."""

import select
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from .api import Response, database_url
from .processes import TIMEOUT_S, run
from .surehook import Surehook


def execute(surehook: Surehook, sql: str) -> None:
    run(["psql", "--no-psqlrc", "--set=VERBOSITY=verbose", database_url(surehook), "--command", sql])


def certificate(directory: Path, name: str) -> tuple[Path, Path]:
    """Creates a certificate for 127.0.0.1, and returns its file and the key's."""
    cert, key = directory / f"{name}.crt", directory / f"{name}.key"
    algorithm = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    subject = ["-subj", f"/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1"]
    run(["openssl", "req", "-x509", *algorithm, *subject, "-keyout", key, "-out", cert])
    return cert, key


def fetch(port: int, path: str, headers: Any = (), body: str | None = None, trust: Path | None = None) -> Response:
    """Sends a GET, or a POST if there is a body. Uses TLS if there is a certificate to trust."""
    connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    if trust:
        context = ssl.create_default_context(cafile=trust)
        connection = HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_S, context=context)
    with closing(connection):
        connection.request("POST" if body else "GET", path, body, dict(headers))
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())


@dataclass
class Proxy:
    port: int = 0
    # Every tunnel leads to this loopback port, whatever was requested. Without one, tunnels are refused.
    target: int | None = None
    # The destination and credentials of each request.
    requests: list[tuple[str, str]] = field(default_factory=list)


def relay(first: socket.socket, second: socket.socket) -> None:
    with suppress(ConnectionError):
        while True:
            source = select.select([first, second], [], [])[0][0]
            if not (data := source.recv(65536)):
                return
            (second if source is first else first).sendall(data)


@contextmanager
def tunneling_proxy() -> Iterator[Proxy]:
    proxy = Proxy()

    class Handler(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            proxy.requests.append((self.path, self.headers["Proxy-Authorization"]))
            self.send_response_only(200 if proxy.target else 403)
            self.end_headers()
            if proxy.target:
                with socket.create_connection(("127.0.0.1", proxy.target)) as upstream:
                    relay(self.connection, upstream)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as httpd:
        proxy.port = httpd.server_port
        thread = threading.Thread(target=httpd.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield proxy
        finally:
            httpd.shutdown()
            thread.join()
