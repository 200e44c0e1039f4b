#!/usr/bin/env python3
"""Compares pushes to surehook, `git http-backend`, the same with a curl `post-receive` hook, and Gitea.

Each push adds one commit to a repository with 500, over loopback. Every round pushes to the servers in turn from one
client, then from 8 clients with a repository each. Results are medians over the rounds. Gitea gets a fifth of the pushes.

All servers use the same git, with `core.fsync=all`, reflogs and no automatic gc. surehook has its embedded PostgreSQL
and no maintenance. `git http-backend` runs behind lighttpd without authentication. Gitea has its fastest settings:
SQLite with WAL, and queues in memory without batching. Clients send their token with the first request.

Needs Linux, git, curl and lighttpd, and compares with Gitea if it is installed. Prints rows of the summary table.
"""

import argparse
import base64
import json
import os
import pwd
import re
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from push import ENVIRONMENT, HISTORY_COMMITS, Servers, free_port, row, run, server, start_servers, wait_for
from rounds import ROUNDS, ratios, with_range

CLIENTS = 8
PUSHES_ALONE = 15
PUSHES_PER_CLIENT = 10
# The kernel counts CPU time in ticks of 10 ms, so that measurement is as long as this many rounds.
CPU_ROUNDS = 3
# Lets a server finish its work, so that it does not slow down the next push.
PAUSE_S = 0.02
PLAIN = "git http-backend"
GIT_SETTINGS = {"core.fsync": "all", "core.logAllRefUpdates": "always", "gc.auto": "0", "receive.autogc": "false"}
HOOK = """#!/bin/sh
read -r before after ref
exec curl --silent --data "{{\\"after\\":\\"$after\\"}}" {url}
"""
GITEA_SETTINGS = """
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = http://127.0.0.1:{port}/
OFFLINE_MODE = true
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 60000
[security]
INSTALL_LOCK = true
[log]
logger.router.MODE =
[queue]
TYPE = channel
BATCH_LENGTH = 1
[cron.update_checker]
ENABLED = false
[actions]
ENABLED = false
[webhook]
ALLOWED_HOST_LIST = loopback
[git.config]
"""

# When the webhook for a server and commit arrived.
ARRIVALS: dict[tuple[str, str], float] = {}


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        for commit in re.findall(r'"after":\s*"(\w+)"', body):
            ARRIVALS.setdefault((self.path[1:], commit), time.perf_counter())
        self.wfile.write(b"HTTP/1.1 204 No Content\r\n\r\n")


@contextmanager
def start_receiver() -> Iterator[str]:
    """Yields the URL of a receiver that accepts every webhook."""
    ThreadingHTTPServer.request_queue_size = 1024
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as listener:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{listener.server_port}"
        finally:
            listener.shutdown()


@dataclass
class Contender:
    name: str
    # Creates a repository. Returns its URL and the value of the Authorization header.
    create: Callable[[str], tuple[str, str]]
    # The path of its webhooks, if it sends any.
    hook: str | None
    divisor: int = 1
    clients: list[Client] = field(default_factory=list)
    samples: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))

    def arrival(self, commit: str) -> float | None:
        """Waits for the commit's webhook."""
        if self.hook is None:
            return None
        key = (self.hook, commit)
        wait_for(f"a webhook from {self.name}", lambda: key in ARRIVALS, interval_s=0.01)
        return ARRIVALS[key]


@dataclass
class Client:
    directory: Path
    url: str
    authorization: str
    commits: Iterator[str]

    def push(self) -> str:
        """Pushes the next commit, and returns it."""
        commit, header = next(self.commits), f"http.extraHeader=Authorization: {self.authorization}"
        run("git", "-C", self.directory, "-c", header, "push", "--quiet", self.url, f"{commit}:refs/heads/main")
        return commit


def create_history(directory: Path, count: int) -> list[str]:
    """Creates a client's repository, and returns the end of its initial history and the `count` commits after it."""
    run("git", "init", "--bare", "--template=", directory)
    script = "".join(
        f"commit refs/heads/main\ncommitter Bench <bench@example.com> {1_700_000_000 + number} +0000\n"
        f"data <<END\nChange {number}\nEND\nM 644 inline file\ndata <<END\n{directory.name} {number}\nEND\n\n"
        for number in range(HISTORY_COMMITS + count)
    )
    run("git", "-C", directory, "fast-import", "--quiet", stdin=script)
    return run("git", "-C", directory, "rev-list", "--reverse", "main").split()[HISTORY_COMMITS - 1 :]


def surehook(servers: Servers, receiver: str, label: str = "surehook") -> Contender:
    def create(name: str) -> tuple[str, str]:
        servers.surehook("repo", "create", name)
        servers.surehook("endpoint", "add", name, "--repo", name, "--url", f"{receiver}/{label}", "--allow-private")
        return f"{servers.url}/{name}.git", f"Bearer {servers.surehook('token', 'create', '--push', name)['token']}"

    return Contender(label, create, label)


def http_backend(servers: Servers, receiver: str, hook: str | None) -> Contender:
    def create(name: str) -> tuple[str, str]:
        path = servers.root / f"peer/{name}-{hook or 'plain'}.git"
        run("git", "init", "--bare", "--template=", "--initial-branch=main", path)
        for key, value in (GIT_SETTINGS | {"http.receivepack": "true"}).items():
            run("git", "-C", path, "config", key, value)
        if hook:
            (path / "hooks").mkdir()
            (path / "hooks/post-receive").write_text(HOOK.format(url=f"{receiver}/{hook}"))
            (path / "hooks/post-receive").chmod(0o755)
        return f"{servers.peer_url}/git/{path.name}", "None"

    return Contender("with a curl hook" if hook else PLAIN, create, hook)


@contextmanager
def gitea(program: Path, home: Path, receiver: str) -> Iterator[Contender]:
    port, settings = free_port(), home / "app.ini"
    home.mkdir()
    settings.write_text(GITEA_SETTINGS.format(port=port) + "".join(f"{k} = {v}\n" for k, v in GIT_SETTINGS.items()))
    command: list[str | Path] = ["env", f"--chdir={home}", f"HOME={home}", f"GITEA_WORK_DIR={home}", program]
    command += ["--config", settings]
    if os.geteuid() == 0:
        # Gitea refuses to run as root.
        account = pwd.getpwnam("nobody")
        command = ["setpriv", f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--clear-groups", *command]
        for path in (home, settings):
            os.chown(path, account.pw_uid, account.pw_gid)
    run(*command, "migrate")
    user = ["--username=bench", "--random-password", "--email=bench@example.com", "--must-change-password=false"]
    run(*command, "admin", "user", "create", *user)
    token = run(*command, "admin", "user", "generate-access-token", "-u", "bench", "--scopes=all", "--raw").split()[-1]
    authorization = "Basic " + base64.b64encode(f"bench:{token}".encode()).decode()

    def post(path: str, body: dict[str, Any]) -> None:
        connection = HTTPConnection("127.0.0.1", port)
        headers = {"Authorization": f"token {token}", "Content-Type": "application/json"}
        connection.request("POST", f"/api/v1/{path}", json.dumps(body), headers)
        if (response := connection.getresponse()).status != 201:
            sys.exit(f"Gitea rejected {path}: {response.read()!r}")
        connection.close()

    def create(name: str) -> tuple[str, str]:
        post("user/repos", {"name": name, "private": True, "default_branch": "main"})
        config = {"url": f"{receiver}/gitea", "content_type": "json"}
        post(f"repos/bench/{name}/hooks", {"type": "gitea", "active": True, "events": ["push"], "config": config})
        return f"http://127.0.0.1:{port}/bench/{name}.git", authorization

    with server([*command, "web"], home.with_suffix(".log"), "Starting new Web server"):
        wait_for("Gitea", lambda: run("sh", "-c", f"curl -s 127.0.0.1:{port}/api/healthz || true") != "")
        yield Contender("Gitea", create, "gitea", divisor=5)


def push_alone(contenders: list[Contender], pushes: int) -> None:
    samples: dict[tuple[int, str], list[float]] = defaultdict(list)
    for number in range(pushes):
        for offset in range(len(contenders)):
            index = (number + offset) % len(contenders)
            contender = contenders[index]
            if number % contender.divisor == 0:
                start = time.perf_counter()
                commit = contender.clients[0].push()
                samples[index, "push"].append(time.perf_counter() - start)
                if (arrival := contender.arrival(commit)) is not None:
                    samples[index, "webhook"].append(arrival - start)
                time.sleep(PAUSE_S * contender.divisor)
    for (index, metric), seconds in samples.items():
        contenders[index].samples[metric].append(1000 * statistics.median(seconds))


def push_together(contender: Contender, pushes: int) -> float:
    """Returns the pushes per second, until the last push has returned and the last webhook has arrived."""
    start = time.perf_counter()
    with ThreadPoolExecutor(CLIENTS) as pool:
        batches = list(pool.map(lambda client: [client.push() for _ in range(pushes)], contender.clients))
    pushed = time.perf_counter()
    end = max(pushed, *(contender.arrival(commit) or pushed for batch in batches for commit in batch))
    rate = pushes * len(batches) / (end - start)
    time.sleep(PAUSE_S * contender.divisor)
    return rate


def measure(root: Path, contenders: list[Contender], rounds: int, alone: int, together: int) -> None:
    for number in range(CLIENTS):
        directory = root / f"clients/app-{number}.git"
        commits = create_history(directory, (rounds + 1) * (alone + together) + CPU_ROUNDS * together)
        for contender in contenders:
            contender.clients.append(Client(directory, *contender.create(directory.stem), iter(commits)))
    # The first push sends the history, and the others warm the caches.
    for contender in contenders:
        push_together(contender, max(together // contender.divisor // 2, 2))
    os.sync()
    for number in range(rounds):
        push_alone(contenders, alone)
        for contender in contenders[:: -1 if number % 2 else 1]:
            contender.samples["rate"].append(push_together(contender, max(together // contender.divisor, 1)))
    for contender in contenders:
        for metric, values in contender.samples.items():
            print(contender.name, metric, *(f"{value:.1f}" for value in values), file=sys.stderr)


def measure_cpu(servers: Servers, contender: Contender, pushes: int) -> str:
    """The CPU milliseconds of the server's processes for each of the concurrent pushes to surehook."""
    before = servers.cpu_seconds()
    push_together(contender, pushes)
    spent = [
        1000 * (end - start) / (pushes * CLIENTS) for start, end in zip(before, servers.cpu_seconds(), strict=True)
    ]
    return " / ".join(f"{milliseconds:.1f}" for milliseconds in spent)


def report_costs(measured: list[tuple[Servers, Contender]], pushes: int) -> None:
    """Prints the CPU time and the memory of surehook, and of the baseline if that follows it."""
    cpu = [measure_cpu(servers, contender, pushes) for servers, contender in measured]
    memory = [servers.peak_memory_mb() for servers, _ in measured]
    has_baseline = len(measured) > 1
    title = "CPU time for each of those pushes in surehook / PostgreSQL / git"
    row(title, f"{cpu[0]} ms", f"baseline {cpu[1]}" if has_baseline else "", "", "")
    row("Peak memory of that server", f"{memory[0]} MB", f"baseline {memory[1]}" if has_baseline else "", "", "")


def report(contenders: list[Contender]) -> None:
    def print_row(title: str, metric: str, unit: str, target: Callable[[float], str]) -> None:
        measured = [each for each in contenders if metric in each.samples]
        medians = {each.name: round(statistics.median(each.samples[metric]), 1) for each in measured}
        ours = medians.pop("surehook")
        others = "; ".join(f"{name} {value}" for name, value in medians.items())
        compared = others if PLAIN in medians else f"{PLAIN} {others}"

        # surehook is first, and the plainest server with this metric is second.
        by_round = ratios(measured[0].samples[metric], measured[1].samples[metric])
        row(title, f"{ours}{unit}", compared, with_range(by_round), target(statistics.median(by_round)))

    verdict = {True: "met", False: "missed"}
    print_row("A one-commit push", "push", " ms", lambda ratio: f"at most 1.05: {verdict[ratio <= 1.05]}")
    print_row("From the start of a push to its webhook", "webhook", " ms", lambda _: "")
    title = f"Pushes from {CLIENTS} clients, until the last webhook"
    print_row(title, "rate", "/s", lambda ratio: f"at least 0.95: {verdict[ratio >= 0.95]}")


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    """The options of the benchmarks that run surehook beside Gitea."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    tools = os.environ.get("SUREHOOK_TOOLS", "/var/tmp/surehook-tools")
    installed = shutil.which("gitea") or f"{tools}/gitea/bin/gitea"
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--gitea", type=Path, default=installed, help="default: on PATH, or that of tests/interop/run")
    parser.add_argument("--baseline", type=Path, help="another surehook binary to measure in the same run")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="default: %(default)s")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    return parser


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--no-gitea", action="store_true", help="leave Gitea out, which takes most of the time")
    arguments = parser.parse_args()
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    binaries = [binary.absolute() for binary in (arguments.binary, arguments.baseline) if binary]
    for program in ("git", "curl", "lighttpd", *binaries):
        if not shutil.which(program, path=ENVIRONMENT["PATH"]):
            parser.error(f"cannot find {program}")
    with ExitStack() as stack:
        # /tmp is often in memory, where fsync costs nothing.
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="surehook-servers.", dir="/var/tmp")))
        # Under root, PostgreSQL and Gitea run as other users.
        root.chmod(0o755)
        receiver = stack.enter_context(start_receiver())
        servers = stack.enter_context(start_servers(arguments.binary.absolute(), root))
        contenders = [surehook(servers, receiver), *(http_backend(servers, receiver, hook) for hook in (None, "curl"))]
        measured = [(servers, contenders[0])]
        if arguments.baseline:
            (root / "baseline").mkdir()
            baseline = stack.enter_context(start_servers(arguments.baseline.absolute(), root / "baseline"))
            contenders.append(surehook(baseline, receiver, "baseline"))
            measured.append((baseline, contenders[-1]))
        if not arguments.no_gitea and shutil.which(arguments.gitea.absolute()):
            contenders.append(stack.enter_context(gitea(arguments.gitea.absolute(), root / "gitea", receiver)))
        elif not arguments.no_gitea:
            print("Gitea is left out; `tests/interop/run gitea` installs it", file=sys.stderr)
        together = 1 if arguments.smoke else PUSHES_PER_CLIENT
        if arguments.smoke:
            measure(root, contenders, rounds=1, alone=1, together=together)
        else:
            measure(root, contenders, arguments.rounds, PUSHES_ALONE, together)
        report(contenders)
        report_costs(measured, CPU_ROUNDS * together)


if __name__ == "__main__":
    main()
