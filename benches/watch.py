#!/usr/bin/env python3
"""Measures the cost of watching idle repositories at two sizes, one ten times the other, and how soon a change is found.

Each repository has 5 branches with reflogs and 5 tags, all loose, and each directory holds 10 repositories. The server
has default settings and its embedded PostgreSQL. The idle minute includes one periodic scan and one check of all hooks.
Every 16th scan rereads all refs, which costs less than the startup; "with full scans" adds that as an upper bound.
The control runs one git command in each repository. Its work is linear, so any other growth in it is the machine's.

Needs Linux and git. Prints a Markdown table.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from pathlib import Path

from push import Servers, free_port, header, row, run, server, wait_for

FULL_SCAN_EVERY_S = 16 * 60
# The scan does not trust the timestamps of newer files.
SETTLE_S = 2
IDLE_CORES_MAX = 0.05


def create_template(path: Path) -> None:
    run("git", "init", "--bare", "--template=", "--initial-branch=branch-0", path)
    (path / "hooks").mkdir()
    script = "".join(
        f"commit refs/{kind}-{number}\ncommitter Bench <bench@example.com> 1700000000 +0000\ndata 0\n\n"
        for kind in ("heads/branch", "tags/tag")
        for number in range(5)
    )
    run("git", "-C", path, "-c", "core.logAllRefUpdates=true", "fast-import", "--quiet", stdin=script)


def cores_used(servers: Servers, seconds: float) -> tuple[float, float]:
    """Returns the shares of a core that surehook, with its children, and PostgreSQL use."""
    before = servers.cpu_seconds()
    time.sleep(seconds)
    own, database, children = (end - start for start, end in zip(before, servers.cpu_seconds(), strict=True))
    return (own + children) / seconds, database / seconds


def seconds_until_captured(log: Path, *git_arguments: str | Path) -> float:
    captured, start = log.read_text().count("push recorded"), time.monotonic()
    run("git", *git_arguments)
    wait_for("the event", lambda: log.read_text().count("push recorded") > captured, interval_s=0.01)
    return time.monotonic() - start


def control_seconds(watched: Path) -> float:
    start = time.monotonic()
    for repository in watched.glob("*/*.git"):
        run("git", "-C", repository, "for-each-ref")
    return time.monotonic() - start


def read_calls(pid: int) -> int:
    """The number of read system calls so far. Unlike CPU time, it does not depend on the machine."""
    counters = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(counters["syscr"])


def measure(binary: Path, root: Path, count: int, seconds: float) -> dict[str, float]:
    template, watched, log = root / "template.git", root / "watched", root / "surehook.log"
    create_template(template)
    for number in range(count):
        last = shutil.copytree(template, watched / f"owner-{number // 10}/app-{number}.git")
    surehook: list[str | Path] = [binary, "--data", root / "data"]
    run(*surehook, "migrate")
    control_s = control_seconds(watched)
    # Otherwise only the larger size would last long enough to compete with the writeback of its copies.
    os.sync()
    start = time.monotonic()
    run(*surehook, "repo", "watch", watched)
    watch_s = time.monotonic() - start
    os.sync()
    time.sleep(SETTLE_S)

    address = f"127.0.0.1:{free_port()}"
    with server([*surehook, "serve", f"--listen={address}"], log, f"http://{address}") as pid:
        servers = Servers(binary, root, pid, url=f"http://{address}", peer_url="")
        wait_for("the server to become idle", lambda: cores_used(servers, 2)[0] < IDLE_CORES_MAX)
        startup, reads = servers.cpu_seconds()[:2], read_calls(pid)
        idle = cores_used(servers, seconds)
        if [repository["state"] for repository in servers.surehook("repo", "list")] != ["active"] * count:
            sys.exit(f"not all repositories are watched:\n{log.read_text()}")
        tag_s = seconds_until_captured(log, "-C", last, "tag", "new")
        run("git", "init", "--bare", watched / "new.git")
        first_push_s = seconds_until_captured(log, "-C", template, "push", watched / "new.git", "branch-0")

    results = {"Control, s": control_s, "`repo watch`, s": watch_s, "surehook: startup reads, thousands": reads / 1000}
    for name, startup_s, share in zip(("surehook", "PostgreSQL"), startup, idle, strict=True):
        results[f"{name}: startup CPU, s"] = startup_s
        results[f"{name}: idle, % of a core"] = 100 * share
        results[f"{name}: with full scans, at most, %"] = 100 * (share + startup_s / FULL_SCAN_EVERY_S)
    results["From a new tag to its event, s"] = tag_s
    results["From a new repository's push to its event, s"] = first_push_s
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--repositories", type=int, default=10_000, help="the larger size")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    if arguments.repositories < 10:
        parser.error("--repositories must be at least 10")
    if not shutil.which(arguments.binary.absolute()):
        parser.error(f"cannot find {arguments.binary}")
    count, seconds = (10, 1) if arguments.smoke else (arguments.repositories, 62)
    results = []
    for size in (count // 10, count):
        with tempfile.TemporaryDirectory(prefix="surehook-watch.", dir="/var/tmp") as directory:
            # Under root, the embedded PostgreSQL runs as another user.
            Path(directory).chmod(0o755)
            results.append(measure(arguments.binary.absolute(), Path(directory), size, seconds))
    header("Repositories", f"{count // 10:,}", f"{count:,}", "Growth")
    for name, small in results[0].items():
        row(name, small, results[1][name], results[1][name] / small if small else "")


if __name__ == "__main__":
    main()
