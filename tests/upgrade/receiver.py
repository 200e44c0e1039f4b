"""The other side of an installation: a webhook receiver, and a Git server for followed repositories."""

import base64
import errno
import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

GIT_USER, GIT_TOKEN = "mirror", "fixture-upstream-token"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.serve_git(b"")

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        if self.path.endswith("/git-upload-pack"):
            return self.serve_git(body)
        endpoint = self.path.split("/")[1]
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = {"endpoint": endpoint, "path": self.path, "headers": headers, "body": body.decode()}
        self.server.requests.append(request)
        status = self.server.statuses.get(endpoint, 200)
        if status is None:
            self.rfile.read()
        else:
            self.respond(status)

    def serve_git(self, body):
        if self.headers["authorization"] != "Basic " + base64.b64encode(f"{GIT_USER}:{GIT_TOKEN}".encode()).decode():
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

    def log_message(self, *_):
        pass


class Receiver(ThreadingHTTPServer):
    """Records webhooks, and responds with `statuses[endpoint]` or 200. The first path segment names the endpoint.

    The status None sends no response. Repositories below `root` can be fetched with GIT_USER and GIT_TOKEN.
    """

    request_queue_size = 64

    def __init__(self, address, root):
        super().__init__(address, Handler)
        self.root, self.requests, self.statuses = root, [], {}
        self.url = "http://{}:{}".format(*self.server_address)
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

    def handle_error(self, *arguments):
        # A server that stops closes the connections of its fetches.
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(*arguments)

    def received(self, endpoint):
        return [request for request in self.requests if request["endpoint"] == endpoint]
