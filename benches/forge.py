#!/usr/bin/env python3
"""Counts the API requests that an idle GitHub organization causes, against the testkit's mock.

The server has default settings. The count starts once every repository is fetched, which the request budget makes take
over half an hour. It covers whole listing intervals, and is scaled to an hour. GitHub charges every API request except one that gets 304; Git's requests are not API requests.
The mock is the program surehook-mock-forge beside the binary: cargo build --release -p surehook-testkit.

Prints a Markdown table, and fails if a tenth of the hourly allowance is used.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from follow import serve
from push import Servers, header, row

HOURLY_ALLOWANCE = 5000


class Mock:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin and process.stdout
        self.commands, self.replies = process.stdin, process.stdout
        self.access = json.loads(self.replies.readline())

    def __call__(self, *command: str) -> Any:
        print(*command, file=self.commands, flush=True)
        return json.loads(self.replies.readline())


def measure(mock: Mock, server: Servers, count: int, seconds: int, options: list[str]) -> None:
    for number in range(count):
        mock("create", f"acme/app-{number}")
    (server.root / "token").write_text(mock.access["token"])
    address = ["--kind=github", f"--url={mock.access['url']}", "--allow-private", "--org=acme"]
    added = server.surehook("forge", "add", "acme", *address, f"--token-file={server.root}/token", *options)
    mock("hook", added["hook_url"], added["hook_secret"])
    while server.surehook("forge", "show", "acme")["pending"]:
        time.sleep(10)
    setup, start = mock("counts"), time.monotonic()
    print(f"{count} repositories are followed; counting for {seconds} s", file=sys.stderr)
    time.sleep(seconds)
    end, scale = mock("counts"), 3600 / (time.monotonic() - start)
    hourly = {name: round((end[name] - setup[name]) * scale) for name in end}
    forge = server.surehook("forge", "show", "acme")
    if forge["repositories"] != count or forge["failures"] or not hourly["api"]:
        sys.exit(f"the organization is not followed: {forge}")

    header("Repositories", "Charged at setup", "API requests an hour", "Charged", "Share of allowance", "Git requests")
    share = f"{hourly['charged'] / HOURLY_ALLOWANCE:.1%}"
    row(f"{count:,}", setup["charged"], f"{hourly['api']:,}", f"{hourly['charged']:,}", share, f"{hourly['git']:,}")
    if not options and hourly["charged"] >= HOURLY_ALLOWANCE / 10:
        sys.exit("an idle organization uses a tenth of the allowance")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--repositories", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=600, help="how long to count")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    program = arguments.binary.absolute().with_name("surehook-mock-forge")
    if not program.exists():
        parser.error(f"cannot find {program}")
    size = (10, 10, ["--interval=1s"]) if arguments.smoke else (arguments.repositories, arguments.seconds, [])
    with (
        subprocess.Popen([program, "github"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process,
        serve(arguments.binary.absolute()) as server,
    ):
        measure(Mock(process), server, *size)


if __name__ == "__main__":
    main()
