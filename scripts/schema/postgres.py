"""Runs a temporary PostgreSQL server that listens only on a private Unix socket."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from sources import ROOT

# Without the caller's settings, which could select another database or schema.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("PG", "SUREHOOK_"))}
ENVIRONMENT["SUREHOOK_CONFIG"] = os.devnull


def run(command: Sequence[str | Path], stdin: str = "", user: str | None = None) -> str:
    """Returns the command's output, or exits with its error."""
    try:
        result = subprocess.run(
            command, input=stdin, capture_output=True, encoding="utf-8", env=ENVIRONMENT, user=user, check=False
        )
    except OSError as error:
        sys.exit(f"Cannot run {command[0]}: {error.strerror}")
    if result.returncode != 0:
        sys.exit(f"{command[0]} failed:\n{result.stderr}")
    return result.stdout


@dataclass(frozen=True)
class Database:
    programs: Path
    connection: str

    def execute(self, sql: str, stop_on_error: bool = True) -> str:
        return self._psql([f"--set=ON_ERROR_STOP={stop_on_error}"], sql)

    def apply(self, files: list[Path]) -> str:
        return self._psql(["--set=ON_ERROR_STOP=on", "--single-transaction", *(f"--file={file}" for file in files)])

    def dump(self) -> str:
        """Dumps the definitions, except for those that schema.sql omits."""
        options = ["--schema-only", "--no-comments", "--no-toast-compression"]
        excluded = ["--exclude-table=surehook_migrations", "--exclude-table=outbox_*_[0-9]{4}w[0-9]{2}"]
        lines = run([self.programs / "pg_dump", *options, *excluded, self.connection]).splitlines(True)
        # The \restrict lines contain a random key.
        return "".join(line for line in lines if not line.startswith("\\"))

    def _psql(self, options: list[str], stdin: str = "") -> str:
        plain = ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only"]
        return run([self.programs / "psql", *plain, *options, self.connection], stdin)


@dataclass(frozen=True)
class Server:
    programs: Path
    directory: str

    def create_database(self, name: str) -> Database:
        connection = f"host={self.directory} user=postgres client_encoding=UTF8"
        Database(self.programs, connection).execute(f"CREATE DATABASE {name}")
        return Database(self.programs, f"{connection} dbname={name}")


def find_programs() -> Path:
    lookup = ["sh", "-c", '. "$0"; postgres_bin || true', str(ROOT / "scripts/prepare.sh")]
    directory = os.environ.get("TEST_POSTGRES_BIN") or run(lookup).strip()
    if not directory:
        sys.exit("PostgreSQL was not found. Install it, or set TEST_POSTGRES_BIN to the directory that has initdb.")
    return Path(directory)


@contextmanager
def temporary_server() -> Iterator[Server]:
    programs = find_programs()
    # PostgreSQL refuses to run as root, and another account may have no access to root's TMPDIR.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(prefix="surehook-schema-", dir="/var/tmp") as directory:
        if user:
            shutil.chown(directory, user)
        options = ["--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C"]
        run([programs / "initdb", *options, directory], user=user)
        pg_ctl = [str(programs / "pg_ctl"), f"--pgdata={directory}", f"--log={directory}/server.log"]
        settings = f"-k {directory} -c listen_addresses= -c fsync=off -c jit=off -c timezone=UTC"
        run([*pg_ctl, f"--options={settings}", "start"], user=user)
        try:
            yield Server(programs, directory)
        finally:
            run([*pg_ctl, "--mode=immediate", "stop"], user=user)
