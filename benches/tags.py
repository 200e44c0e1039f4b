#!/usr/bin/env python3
"""Measures the time, peak memory and stored bytes of one push of many tags on a commit that adds 3,000 files.

Each push gets a new server with default settings, its embedded PostgreSQL and six endpoints: native, github, gitea,
gitlab, slack and a template. They are paused, so deliveries are created but not sent. The time ends when every event is
committed, and includes git's own writing of the refs. Memory is the peak resident size of the surehook process. Stored
bytes are the growth of the database's files, without its write-ahead log.

Needs Linux and git. Prints a Markdown table.
"""

import argparse
import os
import re
import shutil
import tempfile
import time
from pathlib import Path

from push import NULL_ID, Repository, Servers, free_port, header, row, server

FILES = 3000
MIB = 1024**2
FORMATS = ["native", "github", "gitea", "gitlab", "slack"]
TEMPLATE = '{"ref": "{{ ref }}", "files": {{ head_commit.added | tojson }}}'


def create_tags(repository: Repository, count: int) -> bytes:
    """Creates the commit in the client, and returns the request that pushes `count` tags on it."""
    files = "".join(f"M 644 :1 services/service-{n // 100}/src/main/resources/file-{n}.json\n" for n in range(FILES))
    commit = "commit refs/heads/large\ncommitter Bench <bench@example.com> 1700000000 +0000\ndata 0\n"
    repository.git("fast-import", "--quiet", stdin=f"blob\nmark :1\ndata 0\n{commit}{files}")
    head = repository.git("rev-parse", "large")
    lines = [f"{NULL_ID} {head} refs/tags/tag-{number}" for number in range(count)]
    lines[0] += "\0report-status"
    pack = repository.git("pack-objects", "--quiet", "--revs", "new", stdin="large\n")
    commands = "".join(f"{len(line) + 4:04x}{line}" for line in lines) + "0000"
    return commands.encode() + (repository.client / f"new-{pack}.pack").read_bytes()


def add_endpoints(servers: Servers, repository: str) -> None:
    formats = {name: f"--format={name}" for name in FORMATS} | {"template": f"--template={TEMPLATE}"}
    for name, option in formats.items():
        servers.surehook("endpoint", "add", name, "--repo", repository, "--url", servers.url, "--allow-private", option)
        servers.surehook("endpoint", "pause", name)


def database_bytes(root: Path) -> int:
    return sum(file.stat().st_size for file in root.glob("data/*/base/*/*"))


def peak_bytes(pid: int) -> int:
    (kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(kib) * 1024


def measure(binary: Path, root: Path, tags: int) -> None:
    address = f"127.0.0.1:{free_port()}"
    url = f"http://{address}"
    with server([binary, "--data", root / "data", "serve", f"--listen={address}"], root / "log", url) as pid:
        servers = Servers(binary, root, pid, url, "")
        repository = Repository(servers, "tags")
        request = create_tags(repository, tags)
        add_endpoints(servers, repository.name)
        before, start = database_bytes(root), time.perf_counter()
        repository.post(request)
        repository.wait_for_events(tags + 1)
        seconds = time.perf_counter() - start
        row(f"{tags:,}", seconds, round(peak_bytes(pid) / MIB), round((database_bytes(root) - before) / MIB))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--tags", type=int, nargs="+", default=[1000, 10_000], help="tags in each push")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    if min(arguments.tags) < 1:
        parser.error("--tags must be at least 1")
    for program in ("git", arguments.binary.absolute()):
        if not shutil.which(program):
            parser.error(f"cannot find {program}")
    header("Tags in one push", "Time, s", "Peak memory, MiB", "Stored, MiB")
    for tags in [5] if arguments.smoke else arguments.tags:
        # /tmp is often in memory, where fsync costs nothing.
        with tempfile.TemporaryDirectory(prefix="surehook-tags.", dir="/var/tmp") as directory:
            # Under root, the embedded PostgreSQL runs as another user.
            Path(directory).chmod(0o755)
            measure(arguments.binary.absolute(), Path(directory), tags)


if __name__ == "__main__":
    main()
