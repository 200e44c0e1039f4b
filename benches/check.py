#!/usr/bin/env python3
"""Measures the check of existing builds, against a mock GitHub that takes 0.3 s for each request to its API.

Of 200 private repositories with ten commits each, a tenth have no CI, a fifth have an open pull request, and four have
an unbuilt default branch. Their first fetches take about five minutes, and are not measured. The server keeps running,
and its own requests count too.

Prints a Markdown table. Fails if an unbuilt branch is not named, or if the check needs two minutes or 1,000 requests
with the quick start's fine-grained token.
"""

import argparse
import os
import subprocess
import sys
import time
from pathlib import Path

from follow import serve
from forge import Mock
from push import Servers, header, row

LATENCY_MS = 300
SECONDS_MAX = 120
REQUESTS_MAX = 1000


def create_organization(mock: Mock, count: int) -> list[str]:
    """Returns the repositories whose default branch lacks its build."""
    mock("create", "other/template")
    *_, parent, head = (mock("commit", "other/template", "main") for _ in range(10))
    proposed = mock("commit", "other/template", "topic")
    names = [f"acme/app-{number:03}" for number in range(count)]
    unbuilt = names[9::50]
    for number, name in enumerate(names):
        mock("fork", "other/template", name)
        if number % 10 != 0:
            mock("status", name, parent if name in unbuilt else head, "ci/test", "success")
        if number % 5 == 1:
            mock("pull", name, proposed)
            mock("status", name, proposed, "ci/test", "success")
    return unbuilt


def measure(mock: Mock, server: Servers, count: int) -> None:
    unbuilt = create_organization(mock, count)
    (server.root / "token").write_text(mock.access["token"])
    address = ["--kind=github", f"--url={mock.access['url']}", "--org=acme"]
    server.surehook("forge", "add", "acme", *address, f"--token-file={server.root}/token", "--no-wait")
    while server.surehook("forge", "show", "acme")["pending"]:
        time.sleep(5)
    mock("latency", str(LATENCY_MS))
    expectation = ["--expect-status=*", "--expect-builds=usual", "--expect-within=1s"]
    server.surehook("endpoint", "add", "ci", "--repo=acme/*", "--format=github", *expectation)

    header("Token", "Repositories read", "Unbuilt branches named", "Time", "Requests")
    for token in ("fine-grained", "classic"):
        mock("token-kind", token)
        before, start = mock("counts")["api"], time.monotonic()
        check = server.surehook("endpoint", "test", "ci")["build_check"]
        seconds, requests = time.monotonic() - start, mock("counts")["api"] - before
        named = [head["repository"] for head in check["findings"]["unbuilt"]]
        row(token, check["checked_repositories"], f"{len(named)} of {len(unbuilt)}", f"{seconds:.0f} s", requests)
        if named != unbuilt:
            sys.exit(f"the check named {named} instead of {unbuilt}")
        if token == "fine-grained" and (seconds >= SECONDS_MAX or requests >= REQUESTS_MAX):
            sys.exit("the check is too slow, or makes too many requests")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/dist/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()
    program = arguments.binary.absolute().with_name("surehook-mock-forge")
    with (
        subprocess.Popen([program, "github"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process,
        serve(arguments.binary.absolute()) as server,
    ):
        measure(Mock(process), server, 10 if arguments.smoke else 200)


if __name__ == "__main__":
    main()
