#!/usr/bin/env python3
"""Measures the rows that an idle server reads each second, with 100 and with 1,000 repositories and endpoints.

Each repository has had a push. Half of the endpoints subscribe to one repository each, and the others to all of them with
a branch filter. Rows are the growth of `tup_returned` in `pg_stat_database`, which counts index entries too.

Needs Linux, git, and psql beside the PostgreSQL server. Prints a row of the summary table.
"""

import argparse
import json
import os
import shutil
import tempfile
import time
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from idle import statistic
from push import Servers, free_port, row, run, server

SIZES = (100, 1000)
# A scan has then captured each new repository, and PostgreSQL has analyzed the tables.
SETTLE_S = 90
MEASURE_S = 120


def fill(servers: Servers, count: int) -> None:
    token = servers.surehook("token", "create", "--admin")["token"]

    def post(path: str, body: dict[str, Any]) -> None:
        request = Request(
            f"{servers.url}/api/v1{path}", json.dumps(body).encode(), {"Authorization": f"Bearer {token}"}
        )
        urlopen(request).close()

    work = servers.root / "work"
    run("git", "init", "--quiet", "--initial-branch=main", work)
    run("git", "-C", work, "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "--allow-empty", "-m", "a")
    remote = servers.url.replace("//", f"//git:{token}@")
    for number in range(count):
        post("/repositories", {"name": f"team/app-{number}"})
        run("git", "-C", work, "push", "--quiet", f"{remote}/team/app-{number}.git", "main")
    for number in range(count):
        scope = {"repository": f"team/app-{number}"} if number % 2 else {"repository": "team/*", "branches": ["main"]}
        # Nothing more is pushed, so this URL gets no request.
        settings = {"url": f"{servers.url}/unused", "allow_private": True, **scope}
        post("/endpoints", {"name": f"ci-{number}", "settings": settings})


def rows_per_second(binary: Path, count: int, settle_s: float, measure_s: float) -> float:
    with tempfile.TemporaryDirectory(prefix="surehook-idle.", dir="/var/tmp") as directory:
        root = Path(directory)
        # Under root, the embedded PostgreSQL runs as another user.
        root.chmod(0o755)
        address = f"127.0.0.1:{free_port()}"
        url = f"http://{address}"
        command: list[str | Path] = [binary, "--data", root / "data", "serve", f"--listen={address}"]
        with server([*command, "--config=/dev/null"], root / "surehook.log", url) as pid:
            fill(Servers(binary, root, pid, url, peer_url=""), count)
            time.sleep(settle_s)
            before = statistic(root / "data", "tup_returned")
            start = time.monotonic()
            time.sleep(measure_s)
            return (statistic(root / "data", "tup_returned") - before) / (time.monotonic() - start)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    default = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=default, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    binary = arguments.binary.absolute()
    if not shutil.which(binary):
        parser.error(f"cannot find {binary}")
    few, many = (1, 10) if arguments.smoke else SIZES
    times = (0, 3) if arguments.smoke else (SETTLE_S, MEASURE_S)
    small, large = (rows_per_second(binary, count, *times) for count in (few, many))
    ratio = large / max(small, 1)
    row(
        f"Rows that an idle server reads, with {many:,} repositories and as many endpoints",
        f"{large:,.0f}/s",
        f"{small:,.0f}/s with {few}",
        # One round is too few for a published ratio.
        "",
        f"at most {many // few}: {'met' if ratio <= many / few else 'missed'}",
    )


if __name__ == "__main__":
    main()
