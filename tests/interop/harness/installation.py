"""A private installation whose processes and master key a test controls."""

import hmac
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

from .directories import migrated_data_directory
from .processes import TIMEOUT_S, environment, free_port, run, server, wait_for
from .surehook import Surehook


def signature(secret: str, body: bytes) -> str:
    return hmac.new(secret.encode(), body, "sha256").hexdigest()


def stderr_of(surehook: Surehook, *args: str, status: int = 1) -> str:
    command = [*surehook.command, *args]
    done = subprocess.run(command, capture_output=True, text=True, env=environment(), timeout=TIMEOUT_S, check=False)
    assert done.returncode == status, done
    return done.stderr


class Installation:
    def __init__(self, data: Path, files: Path) -> None:
        self.data, self.files = data, files
        self.key = files / "master.key"
        self.keyless = Surehook([Path(os.environ["SUREHOOK_BINARY"]).absolute(), "--data", data], free_port())
        self.keyless("key", "generate", str(self.key))
        self.keyed = self.with_key(self.key)

    def with_key(self, key: Path) -> Surehook:
        return Surehook([*self.keyless.command, "--master-key-file", key], self.keyless.port)

    def url(self, database: str = "surehook") -> str:
        socket = (self.data / "postgres.socket").read_text().strip()
        return f"postgres://surehook@/{database}?host={quote(socket, safe='')}"

    def sql(self, statement: str, status: int = 0, database: str = "surehook") -> str:
        return run(["psql", "-XAt", "-d", self.url(database), "-c", statement], status)

    def dump(self) -> str:
        return run(["pg_dump", "-d", self.url()])

    @contextmanager
    def running(self, surehook: Surehook, service: str, *options: str) -> Iterator[Path]:
        """Runs a service, and yields the path of its debug log."""
        port = free_port() if service == "worker" else surehook.port
        log = self.files / f"{service}.log"
        command = [*surehook.command, service, f"--listen=127.0.0.1:{port}", *options]
        with server(command, port, log, env=environment(SUREHOOK_LOG="debug")):
            wait_for(f"{service} to start", lambda: f"on http://127.0.0.1:{port}" in log.read_text())
            yield log


@contextmanager
def create(files: Path) -> Iterator[Installation]:
    with migrated_data_directory() as data:
        yield Installation(data, files)
