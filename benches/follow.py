#!/usr/bin/env python3
"""Measures whether a server keeps the polling interval of many followed repositories, and its memory and CPU time.

The mirrors follow 10 repositories of 10 refs each on a second surehook, over loopback HTTP with a token. Both servers
have default settings and share the machine. The run lasts two intervals, and a tenth of the mirrors fetch a new commit.
Memory is the server's peak resident set, plus the peak proportional set size of its git processes, sampled every 0.1 s.
PostgreSQL's proportional set size is reported separately.

Needs Linux and git. Prints Markdown tables.
"""

import argparse
import json
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from datetime import datetime
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path
from typing import Any

from push import Servers, free_port, header, row, run, server
from watch import create_template

UPSTREAMS = 10
SAMPLE_EVERY_S = 0.1
# The poll times are read often enough not to miss one.
READS_PER_INTERVAL = 6


class Api:
    def __init__(self, servers: Servers) -> None:
        self.address = servers.url.removeprefix("http://")
        self.token: str = servers.surehook("token", "create", "--admin")["token"]

    def call(self, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        with closing(HTTPConnection(self.address)) as connection:
            method, encoded = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, f"/api/v1/{path}", encoded, headers)
            response = connection.getresponse()
            if response.status not in (200, 201):
                sys.exit(f"{path}: {response.read().decode()}")
            return json.load(response)

    def items(self, path: str) -> Iterator[Any]:
        page = self.call(f"{path}?limit=500")
        yield from page["items"]
        while page["next_cursor"]:
            page = self.call(f"{path}?limit=500&cursor={page['next_cursor']}")
            yield from page["items"]


@contextmanager
def serve(binary: Path) -> Iterator[Servers]:
    with tempfile.TemporaryDirectory(prefix="surehook-follow.", dir="/var/tmp") as directory:
        root, url = Path(directory), f"http://127.0.0.1:{free_port()}"
        # Under root, the embedded PostgreSQL runs as another user.
        root.chmod(0o755)
        with server([binary, "--data", root / "data", "serve", f"--listen={url}"], root / "log", url) as pid:
            yield Servers(binary, root, pid, url, peer_url="")


def megabytes(pid: int, file: str, field: str) -> float:
    """Reads a size from /proc, or 0 if the process has exited."""
    with suppress(OSError, IndexError):
        return int(re.findall(rf"\n{field}:\s+(\d+) kB", Path(f"/proc/{pid}/{file}").read_text())[0]) * 1024 / 1e6
    return 0


def descendants(pid: int, program: str) -> Iterator[int]:
    """The descendants whose name starts with `program`."""
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            for child in map(int, children.read_text().split()):
                if Path(f"/proc/{child}/comm").read_text().startswith(program):
                    yield child
                    yield from descendants(child, program)


def observe(follower: Servers, api: Api, interval_s: int) -> tuple[list[float], float]:
    """Returns the times between consecutive successful polls, and the peak memory of git."""
    polls: defaultdict[str, set[float]] = defaultdict(set)
    git_mb = 0.0
    for _ in range(2 * READS_PER_INTERVAL + 2):
        until = time.monotonic() + interval_s / READS_PER_INTERVAL
        while time.monotonic() < until:
            git_mb = max(git_mb, sum(megabytes(pid, "smaps_rollup", "Pss") for pid in descendants(follower.pid, "git")))
            time.sleep(SAMPLE_EVERY_S)
        for remote in api.items("remotes"):
            if remote["status"] != "healthy":
                sys.exit(f"a remote is not healthy: {remote}")
            polls[remote["name"]].add(datetime.fromisoformat(remote["last_success_at"]).timestamp())
    # A gap that is still open counts too, so that a remote that is no longer polled cannot hide.
    open_gaps = [gap for times in polls.values() if (gap := time.time() - max(times)) > interval_s]
    return open_gaps + [end - start for times in polls.values() for start, end in pairwise(sorted(times))], git_mb


def measure(upstream: Servers, follower: Servers, count: int, interval_s: int) -> None:
    forge, api, template = Api(upstream), Api(follower), upstream.root / "template.git"
    push_url = f"http://bench:{forge.token}@{forge.address}"
    create_template(template)
    for number in range(UPSTREAMS):
        forge.call("repositories", {"name": f"app-{number}"})
        run("git", "-C", template, "push", "--mirror", f"{push_url}/app-{number}.git")

    def follow(number: int) -> None:
        url, access = f"{upstream.url}/app-{number % UPSTREAMS}.git", {"token": forge.token, "allow_private": True}
        api.call("remotes", {"url": url, "name": f"mirror-{number}", "interval_s": interval_s, "access": access})

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(follow, range(count)))
    identity = ["-c", "user.name=Bench", "-c", "user.email=bench@example.com"]
    commit = run("git", "-C", template, *identity, "commit-tree", "-p", "HEAD", "-m", "New", "HEAD^{tree}")
    run("git", "-C", template, "push", f"{push_url}/app-0.git", f"{commit}:refs/heads/branch-0")

    start, before = time.monotonic(), follower.cpu_seconds()
    gaps, git_mb = observe(follower, api, interval_s)
    elapsed_s = time.monotonic() - start
    cpu = [100 * (end - begin) / elapsed_s for begin, end in zip(before, follower.cpu_seconds(), strict=True)]
    fetched = sum(repository["last_commit_sha"] == commit for repository in api.items("repositories"))
    if fetched != len(range(0, count, UPSTREAMS)):
        sys.exit(f"only {fetched} mirrors captured the new commit")
    postmaster = int(next(follower.root.glob("data/*/postmaster.pid")).read_text().split()[0])
    database_mb = sum(megabytes(pid, "smaps_rollup", "Pss") for pid in [postmaster, *descendants(postmaster, "")])

    header("Repositories", "Interval, s", "Time between polls: median, s", "Longest, s")
    row(f"{count:,}", interval_s, statistics.median(gaps), max(gaps))
    print()
    header("Process", "Memory, MB", "CPU, % of a core")
    row("surehook", megabytes(follower.pid, "status", "VmHWM"), cpu[0])
    row("git", git_mb, cpu[2])
    row("PostgreSQL", database_mb, cpu[1])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--repositories", type=int, default=1000)
    parser.add_argument("--interval", type=int, default=60, metavar="SECONDS")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    if min(arguments.repositories, arguments.interval) < 1:
        parser.error("--repositories and --interval must be at least 1")
    if not shutil.which(arguments.binary.absolute()):
        parser.error(f"cannot find {arguments.binary}")
    count, interval_s = (10, 3) if arguments.smoke else (arguments.repositories, arguments.interval)
    with serve(arguments.binary.absolute()) as upstream, serve(arguments.binary.absolute()) as follower:
        measure(upstream, follower, count, interval_s)


if __name__ == "__main__":
    main()
