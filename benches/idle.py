#!/usr/bin/env python3
"""Measures the transactions and the CPU time of a server that has nothing to do.

The server has default settings, its embedded PostgreSQL, and five repositories with an endpoint each. Transactions are
the growth of `xact_commit + xact_rollback` in `pg_stat_database`. A connection reports them up to ten seconds late, so the
measurement begins only after those of the start have been reported. Its minute contains every frequent task.

Needs Linux, git, and psql beside the PostgreSQL server. Prints a row of the summary table.
"""

import argparse
import os
import shutil
import tempfile
import time
from pathlib import Path

from push import Servers, free_port, row, run, server

REPOSITORIES = 5
# The first health checks run after 15 s, and prepare their statements.
SETTLE_S = 30
MEASURE_S = 60
TARGET_PER_S = 5
TRANSACTIONS = "xact_commit + xact_rollback"


def statistic(data: Path, expression: str) -> int:
    """A value of `pg_stat_database`. The query runs in another database, and so does not count itself."""
    query = f"SELECT {expression} FROM pg_stat_database WHERE datname = 'surehook'"
    program = Path((data / "postgres/postmaster.opts").read_text().partition(' "')[0]).with_name("psql")
    directory = (data / "postgres/postmaster.pid").read_text().splitlines()[4]
    return int(run(program, "-XAt", "--host", directory, "--username=surehook", "-c", query, "postgres"))


def measure(servers: Servers, settle_s: float, measure_s: float) -> None:
    for number in range(REPOSITORIES):
        name = f"app-{number}"
        servers.surehook("repo", "create", name)
        # Nothing is pushed, so this URL gets no request.
        servers.surehook("endpoint", "add", name, "--repo", name, "--url", f"{servers.url}/unused", "--allow-private")
    time.sleep(settle_s)
    before = statistic(servers.root / "data", TRANSACTIONS)
    cpu_before = servers.cpu_seconds()
    start = time.monotonic()
    time.sleep(measure_s)
    cpu_after = servers.cpu_seconds()
    after = statistic(servers.root / "data", TRANSACTIONS)
    seconds = time.monotonic() - start
    rate = (after - before) / seconds
    own, database, _ = (100 * (end - begin) / seconds for begin, end in zip(cpu_before, cpu_after, strict=True))
    row(
        "Transactions of an idle server",
        f"{rate:.1f}/s",
        f"CPU: surehook {own:.1f}% of a core, PostgreSQL {database:.1f}%",
        "",
        f"at most {TARGET_PER_S}: {'met' if rate <= TARGET_PER_S else 'missed'}",
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    default = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=default, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    binary = arguments.binary.absolute()
    if not shutil.which(binary):
        parser.error(f"cannot find {binary}")
    with tempfile.TemporaryDirectory(prefix="surehook-idle.", dir="/var/tmp") as directory:
        root = Path(directory)
        # Under root, the embedded PostgreSQL runs as another user.
        root.chmod(0o755)
        address = f"127.0.0.1:{free_port()}"
        url = f"http://{address}"
        command: list[str | Path] = [binary, "--data", root / "data", "serve", f"--listen={address}"]
        with server([*command, "--config=/dev/null"], root / "surehook.log", url) as pid:
            servers = Servers(binary, root, pid, url, peer_url="")
            measure(servers, *((0, 2) if arguments.smoke else (SETTLE_S, MEASURE_S)))


if __name__ == "__main__":
    main()
