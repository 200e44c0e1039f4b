"""A temporary surehook installation, driven from outside so that any version of the binary can run in it."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DATABASES = ("surehook", "inbox")
TIMEOUT_S = 90


def wait_for(description, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        time.sleep(0.05)
    return result


def http(url, body=None, headers=None):
    """Returns the status and the body of the response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = opener.open(urllib.request.Request(url, body, headers or {}), timeout=TIMEOUT_S)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


class Receiver(ThreadingHTTPServer):
    """Records requests, and responds with `statuses[endpoint]` or 200. The path names the endpoint."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            endpoint = self.path[1:]
            headers = {name.lower(): value for name, value in self.headers.items()}
            body = self.rfile.read(int(headers["content-length"])).decode()
            self.server.requests.append({"endpoint": endpoint, "headers": headers, "body": body})
            self.send_response(self.server.statuses.get(endpoint, 200))
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.requests, self.statuses = [], {}
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def received(self, endpoint):
        return [request for request in self.requests if request["endpoint"] == endpoint]


class Installation(ExitStack):
    """A PostgreSQL cluster, a data directory and a receiver. Closing it stops its processes and removes its files."""

    def __init__(self, binary, environment=None):
        super().__init__()
        self.root = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="surehook-upgrade-", dir="/tmp")))
        self.root.chmod(0o755)
        # Hooks record the binary's path, so it is inside the installation and is relocated with it.
        self.binary = shutil.copy(binary, self.root / "surehook")
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.root),
            "SUREHOOK_CONFIG": os.devnull,
            "SUREHOOK_DATA": str(self.root / "data"),
            **(environment or {}),
        }
        (self.root / ".gitconfig").write_text("[user]\nname=test\nemail=test@example.com\n[init]\ndefaultBranch=main\n")
        self.outputs = []
        self.receiver = self.enter_context(Receiver())
        self.callback(self.receiver.shutdown)
        self._start_postgres()

    def _start_postgres(self):
        cluster = self.root / "cluster"
        cluster.mkdir()
        account = {"user": "nobody"} if os.geteuid() == 0 else {}
        if account:
            shutil.chown(cluster, **account)
        self.run("initdb", "--no-sync", "-EUTF8", "--locale=C", "-Atrust", "-Upostgres", cluster, **account)
        settings = ["-c", "listen_addresses=", "-c", "fsync=off", "-c", "timezone=UTC", "-c", "jit=off"]
        self.spawn("postgres", "-D", cluster, "-k", cluster, *settings, **account)
        wait_for("PostgreSQL", lambda: self.attempt("pg_isready", "-d", self.url("postgres")).returncode == 0)
        for database in DATABASES:
            self.sql(f"CREATE DATABASE {database}", "postgres")

    def __exit__(self, kind, *rest):
        if kind:
            print((self.root / "log").read_text()[-4000:])
        return super().__exit__(kind, *rest)

    def url(self, database):
        return f"host={self.root}/cluster user=postgres dbname={database}"

    def attempt(self, *command, **options):
        options = {"input": "", "cwd": self.root, "env": self.environment, "timeout": TIMEOUT_S, **options}
        return subprocess.run(command, capture_output=True, text=True, check=False, **options)

    def run(self, *command, **options):
        result = self.attempt(*command, **options)
        assert result.returncode == 0, f"{command} exited with {result.returncode}: {result.stderr}{result.stdout}"
        return result.stdout.strip()

    def spawn(self, *command, **options):
        with open(self.root / "log", "a") as log:
            options = {"cwd": self.root, "env": self.environment, "stdout": subprocess.PIPE, "stderr": log, **options}
            process = subprocess.Popen(command, text=True, **options)
        self.callback(self.stop, process)
        return process

    @staticmethod
    def stop(process):
        process.send_signal(signal.SIGINT)
        process.wait(TIMEOUT_S)
        process.stdout.close()

    def sql(self, statements, database="surehook"):
        return self.run("psql", "-XqAt", "-vON_ERROR_STOP=1", self.url(database), input=statements)

    def command(self, line):
        database = "inbox" if line.startswith("receive") else "surehook"
        return [self.binary, *line.split(), "--database-url", self.url(database)]

    def cli(self, line):
        """Runs a command with --json, and keeps the result in `outputs`."""
        output = json.loads(self.run(*self.command(line), "--json"))
        self.outputs.append((line, output))
        return output

    def start(self, line, *arguments):
        """Starts a service. Returns its process and its address."""
        process = self.spawn(*self.command(line), "--listen", "127.0.0.1:0", *arguments)
        first_line = process.stdout.readline()
        assert "http://" in first_line, f"{line} did not start: {(self.root / 'log').read_text()[-2000:]}"
        return process, first_line.strip().rpartition("http://")[2].rstrip("/")

    def push(self, url, branch):
        """Pushes a new commit, and returns its id."""
        work = self.root / "work"
        self.run("git", "init", work)
        with open(work / f"{branch}.txt", "a") as file:
            file.write("line\n")
        self.run("git", "add", ".", cwd=work)
        self.run("git", "commit", "-m", f'Change {branch}: "é\\n" 日本', cwd=work)
        self.run("git", "push", url, f"HEAD:refs/heads/{branch}", cwd=work)
        return self.run("git", "rev-parse", "HEAD", cwd=work)

    def wait_for_rows(self, count, source, database="surehook"):
        wait_for(f"{count} in {source}", lambda: self.sql(f"SELECT count(*) FROM {source}", database) == str(count))
