"""A temporary surehook installation, driven from outside so that any version of the binary can run in it."""

import atexit
import functools
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from receiver import Receiver

DATABASES = ("surehook", "inbox")
TIMEOUT_S = 90
POSTGRES_ACCOUNT = {"user": "nobody"} if os.geteuid() == 0 else {}


def wait_for(description, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        time.sleep(0.05)
    return result


def concurrently(*steps):
    """Runs independent steps at once, so that they wait for the same rounds of the server's periodic tasks."""
    with ThreadPoolExecutor(len(steps)) as threads:
        for future in [threads.submit(step) for step in steps]:
            future.result()


class NoRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_):
        return None


def http(url, body=None, headers=None):
    """Returns the status, the body and the headers of the response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), NoRedirects)
    try:
        response = opener.open(urllib.request.Request(url, body, headers or {}), timeout=TIMEOUT_S)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode(), response.headers


def temporary_directory():
    directory = tempfile.TemporaryDirectory(prefix="surehook-upgrade-", dir="/tmp")
    os.chmod(directory.name, 0o755)
    return directory


@functools.cache
def template(binary):
    """A directory with the binary and an empty cluster. Both can be slow to create, so tests share them."""
    directory = temporary_directory()
    atexit.register(directory.cleanup)
    root = Path(directory.name)
    try:
        (root / "surehook").hardlink_to(Path(binary).resolve())
    except OSError:
        shutil.copy(binary, root / "surehook")
    (root / "cluster").mkdir()
    if POSTGRES_ACCOUNT:
        shutil.chown(root / "cluster", **POSTGRES_ACCOUNT)
    initdb = ["initdb", "--no-sync", "-EUTF8", "--locale=C", "-Atrust", "-Upostgres", "--wal-segsize=1", "cluster"]
    options = {"cwd": root, "stdout": subprocess.DEVNULL, "text": True, "check": True, **POSTGRES_ACCOUNT}
    subprocess.run(initdb, **options)
    databases = "".join(f"CREATE DATABASE {database}\n" for database in DATABASES)
    single_user = ["postgres", "--single", "-F", "--log_checkpoints=off", "-D", "cluster", "postgres"]
    subprocess.run(single_user, input=databases, **options)
    return root


class Installation(ExitStack):
    """A PostgreSQL cluster and a data directory. Closing it stops its processes and removes its files."""

    def __init__(self, binary, environment=None):
        super().__init__()
        self.root = Path(self.enter_context(temporary_directory()))
        # Hooks record the binary's path, so it is inside the installation and is relocated with it.
        self.binary = self.root / "surehook"
        self.binary.hardlink_to(template(binary) / "surehook")
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.root),
            "SUREHOOK_CONFIG": os.devnull,
            "SUREHOOK_DATA": str(self.root / "data"),
            **{name: os.environ[name] for name in ["TEST_TIMINGS"] if name in os.environ},
            **(environment or {}),
        }
        (self.root / ".gitconfig").write_text("[user]\nname=test\nemail=test@example.com\n[init]\ndefaultBranch=main\n")
        self.outputs = []
        self.credentials = {}
        self._start_postgres(template(binary) / "cluster")

    def start_receiver(self, address=None):
        """Concurrent tests take turns at a fixed address, so call this only when the receiver is needed."""
        receiver = wait_for("the receiver's address", lambda: Receiver.listen(address, self.root))
        self.receiver = self.enter_context(receiver)
        self.callback(self.receiver.shutdown)
        # A recording runs in the past, and so must its forge.
        self.receiver.forge.clock_offset_s = float(self.sql("SELECT extract(epoch FROM now())")) - time.time()

    def _start_postgres(self, empty_cluster):
        cluster = self.root / "cluster"
        self.run("cp", "-a", empty_cluster, cluster)
        settings = ["--listen_addresses=", "--fsync=off", "--full_page_writes=off", "--timezone=UTC", "--jit=off"]
        self.spawn("postgres", "-D", cluster, "-k", cluster, *settings, **POSTGRES_ACCOUNT)
        wait_for("PostgreSQL", lambda: self.attempt("pg_isready", "-d", self.url("postgres")).returncode == 0)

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

    def migrate(self) -> None:
        """Creates or upgrades both databases. Services do that themselves, and other commands refuse an earlier format."""
        self.run(*self.command("migrate"))
        self.run(self.binary, "migrate", "--receiver", "--database-url", self.url("inbox"))

    def start(self, line, *arguments):
        """Starts a service. Returns its process and its address."""
        process = self.spawn(*self.command(line), "--listen", "127.0.0.1:0", *arguments)
        first_line = process.stdout.readline()
        assert "http://" in first_line, f"{line} did not start: {(self.root / 'log').read_text()[-2000:]}"
        return process, first_line.strip().rpartition("http://")[2].rstrip("/")

    def push(self, url, branch, work="work", options=(), date=None):
        """Pushes a new commit from the directory `work`, and returns its id. With a date, that id is reproducible."""
        work = self.root / work
        if not work.exists():
            self.run("git", "init", work)
        with open(work / f"{branch}.txt", "a") as file:
            file.write("line\n")
        self.run("git", "add", ".", cwd=work)
        dates = {"GIT_AUTHOR_DATE": date, "GIT_COMMITTER_DATE": date} if date else {}
        self.run("git", "commit", "-m", f'Change {branch}: "é\\n" 日本', cwd=work, env=self.environment | dates)
        self.run("git", "push", *options, url, f"HEAD:refs/heads/{branch}", cwd=work)
        return self.run("git", "rev-parse", "HEAD", cwd=work)

    def move_column(self, table, column, old_root, database="surehook"):
        """Rewrites the paths in a bytea column from another installation's directory to this one's."""
        value = f"replace(convert_from({column}, 'UTF8'), '{old_root}', '{self.root}')"
        self.sql(f"UPDATE {table} SET {column} = convert_to({value}, 'UTF8')", database)

    def wait_for_rows(self, count, source, database="surehook"):
        # Planning these queries costs far more than running them, so one connection polls.
        # It gives up just before psql would be killed, so that the error names the rows.
        polls = f"""DO $$ DECLARE deadline timestamptz := clock_timestamp() + interval '{TIMEOUT_S - 5} s'; BEGIN
            WHILE clock_timestamp() < deadline LOOP
                IF (SELECT count(*) FROM {source}) = {count} THEN RETURN; END IF;
                COMMIT;
                PERFORM pg_sleep(0.05);
                COMMIT;
            END LOOP;
            RAISE 'timed out waiting for {count} rows in %', $source${source}$source$;
        END $$"""
        self.sql(polls, database)
