#!/usr/bin/env python3
"""Measures how long the API takes to show one push with two numbers of endpoints, one ten times the other.

A third of the endpoints have received the push, a third are paused, and a third were added later. Time is the median of
several requests over loopback. Statements are the lowest count from pg_stat_statements, because other loops add to it.

Needs git, psql and pg_stat_statements. Prints a Markdown table.
"""

import argparse
import os
import shutil
import statistics
import tempfile
from pathlib import Path

from git_servers import start_receiver
from lists import REPEATS, SETTINGS, Installation, serve
from push import Repository, Servers, header, row, wait_for

STATEMENTS = "SELECT sum(calls) FROM pg_stat_statements WHERE query NOT LIKE '%pg_stat_statements%';"
DELIVERED = "SELECT count(*) FROM outbox_status WHERE status = 'published';"


def add_endpoints(installation: Installation, url: str, prefix: str, state: str, count: int) -> None:
    installation.value(f"""
        INSERT INTO endpoints (name, url, secret, allow_private, state)
        SELECT '{prefix}-' || n, '{url}/', 'secret', true, '{state}' FROM generate_series(1, {count}) AS n;
        SELECT 1;""")


def measure(binary: Path, root: Path, endpoints: int) -> None:
    with serve(binary, root):
        pass
    with next(root.glob("data/*/postgresql.conf")).open("a") as configuration:
        configuration.write(SETTINGS)
    with serve(binary, root) as installation, start_receiver() as url:
        installation.value("CREATE EXTENSION pg_stat_statements; SELECT 1;")
        servers = Servers(binary, root, pid=0, url=f"http://127.0.0.1:{installation.port}", peer_url="")
        token, third = servers.surehook("token", "create", "--admin")["token"], endpoints // 3
        add_endpoints(installation, url, "delivered", "active", third)
        add_endpoints(installation, url, "paused", "paused", third)
        commit = Repository(servers, "app").git("rev-parse", "main")
        add_endpoints(installation, url, "later", "active", endpoints - 2 * third)
        wait_for("the deliveries", lambda: installation.value(DELIVERED) == third)
        event = servers.surehook("event", "list", "--repo=app")[0]["event_id"]
        for name, path in (("The event", f"events/{event}"), ("The commit's status", f"commits/{commit}/progress")):
            times, counts = [], []
            for _ in range(REPEATS):
                before = installation.value(STATEMENTS)
                times.append(installation.get(f"/api/v1/{path}", {"Authorization": f"Bearer {token}"}).milliseconds)
                counts.append(installation.value(STATEMENTS) - before)
            row(name, f"{endpoints:,}", round(statistics.median(times)), min(counts))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--endpoints", type=int, default=1000, help="the larger number")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    endpoints = 30 if arguments.smoke else arguments.endpoints
    if endpoints < 30:
        parser.error("--endpoints must be at least 30")
    for program in ("git", "psql", arguments.binary.absolute()):
        if not shutil.which(program):
            parser.error(f"cannot find {program}")
    header("Request", "Endpoints", "ms", "Statements")
    for count in (endpoints // 10, endpoints):
        with tempfile.TemporaryDirectory(prefix="surehook-event.", dir="/var/tmp") as directory:
            # Under root, the embedded PostgreSQL runs as another user.
            Path(directory).chmod(0o755)
            measure(arguments.binary.absolute(), Path(directory), count)


if __name__ == "__main__":
    main()
