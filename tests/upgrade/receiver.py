"""The other side of an installation: a webhook receiver, a Git server for followed repositories, and a forge."""

import base64
import errno
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import forge

GIT_USER, GIT_TOKEN = "mirror", "fixture-upstream-token"
TLS_HANDSHAKE = b"\x16"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/api/"):
            return self.serve_api()
        self.serve_git(b"")

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path.startswith("/api/"):
            return self.serve_api()
        if self.path.endswith("/git-upload-pack"):
            return self.serve_git(body)
        endpoint = self.path.split("/")[1]
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = {"endpoint": endpoint, "path": self.path, "headers": headers, "body": body.decode()}
        if isinstance(self.connection, ssl.SSLSocket):
            request["client"] = self.connection.getpeercert()["subject"][0][0][1]
        self.server.requests.append(request)
        status = self.server.statuses.get(endpoint, 200)
        if status is None:
            self.rfile.read()
        else:
            self.respond(status)

    def serve_api(self):
        if not forge.is_authorized(self.path, self.headers.get("authorization", "").rpartition(" ")[2]):
            return self.respond(401)
        body = self.server.forge.respond(self.command, self.path)
        if body is None:
            return self.respond(404)
        self.respond(200, [("Content-Type", "application/json")], json.dumps(body).encode())

    def serve_git(self, body):
        credentials = base64.b64decode(self.headers.get("authorization", "").removeprefix("Basic ")).decode()
        if credentials != f"{GIT_USER}:{GIT_TOKEN}" and not credentials.endswith(f":{forge.TOKEN}"):
            return self.respond(401, [("WWW-Authenticate", 'Basic realm="git"')])
        path, _, query = self.path.partition("?")
        environment = {
            "PATH": os.environ["PATH"],
            "GIT_PROJECT_ROOT": self.server.root,
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("git-protocol", ""),
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("content-type", ""),
            "HTTP_CONTENT_ENCODING": self.headers.get("content-encoding", ""),
        }
        output = subprocess.check_output(["git", "http-backend"], input=body, env=environment)
        head, _, content = output.partition(b"\r\n\r\n")
        self.respond(200, [line.split(": ", 1) for line in head.decode().splitlines()], content)

    def respond(self, status, headers=(), content=b""):
        self.send_response(status)
        for name, value in (*headers, ("Content-Length", len(content))):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def date_time_string(self, _timestamp=None):
        return super().date_time_string(self.server.forge.time())

    def log_message(self, *_):
        pass


class Receiver(ThreadingHTTPServer):
    """Records webhooks, and responds with `statuses[endpoint]` or 200. The first path segment names the endpoint.

    The status None sends no response. Repositories below `root` can be fetched with GIT_USER and GIT_TOKEN, or
    with the forge's token. The same port accepts TLS with the files in `root`/tls, and then requires a client certificate.
    """

    request_queue_size = 64

    def __init__(self, address, root):
        super().__init__(address, Handler)
        self.root, self.requests, self.statuses = root, [], {}
        self.url = "http://{}:{}".format(*self.server_address)
        self.forge = forge.Forge(root)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    @classmethod
    def listen(cls, address, root):
        """Starts a receiver at a loopback address, or at any free port. Returns None if the address is in use."""
        try:
            return cls(tuple(address or ("127.0.0.1", 0)), root)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return None

    def finish_request(self, request, client_address):
        if request.recv(1, socket.MSG_PEEK) != TLS_HANDSHAKE:
            return super().finish_request(request, client_address)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.root / "tls/server.pem", self.root / "tls/server.key")
        context.load_verify_locations(self.root / "tls/ca.pem")
        context.verify_mode = ssl.CERT_REQUIRED
        with context.wrap_socket(request, server_side=True) as connection:
            super().finish_request(connection, client_address)

    def handle_error(self, *arguments):
        # A server that stops closes the connections of its fetches.
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(*arguments)

    def received(self, endpoint):
        return [request for request in self.requests if request["endpoint"] == endpoint]
