#!/usr/bin/env python3
"""Measures the quick start's command on an organization with a past, and then the server's first hour.

The mock GitHub allows 5,000 requests an hour, takes 0.3 s for each, and accepts a fine-grained token. Of its 1,000 private
repositories, 150 are active, 300 are archived and the others are dormant. One takes ten minutes to clone.

- Of the active ones, a tenth have no CI, and a fifth have open pull requests. Of every 30, one has each of these: a lost
  build of main, of a pull request, and of code beneath a change of README.md; and a change of README.md alone.
- Two each have a build that is pending for three days, an outage of seven weeks, and a disabled workflow whose runs are
  deleted. In one, the second workflow has stopped. A tenth are healthy with 60 commits, and build them with Actions.
- No other repository has a build of its head. A tenth of the dormant ones have an abandoned pull request.
- After the report, a dormant repository gets a push that is never built, and every minute an active one gets a built push.

The counts include the server's requests. Prints two Markdown tables, and fails unless the report names exactly the lost
heads within two minutes and 1,400 requests, only the unbuilt push is missing, the server uses at most 150 MB, and a fifth
of the limit is left.
"""

import argparse
import itertools
import os
import re
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from follow import Api, serve
from forge import HOURLY_ALLOWANCE, Mock
from push import ENVIRONMENT, Servers, header, row, run

LATENCY_MS = 300
SLOW_CLONE_S = 600
DAY_S = 86_400
OUTAGE_DAYS = 49
HEAD_AGE_DAYS = 3
PUSH_EVERY_S = 60
SECONDS_MAX = 120
REQUESTS_MAX = 1400
MEMORY_MB_MAX = 150
# The numbers of the repositories with a pending build, an outage, a disabled workflow and a stopped one.
OLD_LOSSES = (5, 35, 7, 37, 8, 38, 12)
# It gets the push that is never built.
WOKEN = "acme/dormant-001"


@dataclass
class Organization:
    """Every repository is a copy of one history: ten commits of code on main, and four branches on top of it."""

    mock: Mock
    template: Path
    commits: dict[str, str] = field(default_factory=dict)
    # The commits of the branch `long`, newest first. It adds one a day to main.
    history: list[str] = field(default_factory=list)
    # As the report names them.
    lost: list[str] = field(default_factory=list)
    healthy: list[str] = field(default_factory=list)

    def create_template(self) -> None:
        changes = [("main", "app.py")] * 10 + [("readme", "README.md"), ("built", "a.py"), ("lost", "b.py")]
        changes += [("long", "app.py")] * (OUTAGE_DAYS + 1)
        stream = ""
        for number, (branch, path) in enumerate(changes):
            committed_s = int(time.time()) - (len(changes) - 1 - number + HEAD_AGE_DAYS) * DAY_S
            stream += f"commit refs/heads/{branch}\ncommitter Ada <ada@example.org> {committed_s} +0000\n"
            stream += f"data <<END\nEdit {path}\nEND\n"
            if number > 0 and branch != changes[number - 1][0]:
                stream += "from refs/heads/main\n"
            stream += f"M 644 inline {path}\ndata <<END\n{number}\nEND\n"

        run("git", "init", "--bare", "--template=", "--initial-branch=main", self.template)
        run("git", "-C", self.template, "-c", "fastimport.unpackLimit=0", "fast-import", stdin=stream)
        for name in ("main~", "main", "readme", "built", "lost", "long"):
            self.commits[name] = run("git", "-C", self.template, "rev-parse", name)
        self.history = run("git", "-C", self.template, "rev-list", "long").split()

    def add(self, name: str, age_days: int, built: str | None, head: str = "main") -> None:
        self.mock("create", name)
        self.mock("age", name, str(age_days * DAY_S))
        path = Path(self.mock("path", name))
        shutil.copytree(self.template, path, dirs_exist_ok=True)
        (path / "refs/heads/main").write_text(self.commits[head])
        if built:
            self.mock("status", name, self.commits[built], "ci/test", "success")

    def add_runs(self, name: str, workflow: str, depths: range, outcome: str = "passed") -> None:
        """Each run is as old as its commit."""
        for depth in reversed(depths):
            self.mock("clock-behind", str((depth + HEAD_AGE_DAYS) * DAY_S))
            self.mock("run", name, self.history[depth], workflow, "push", "main", outcome)
        self.mock("clock-behind", "0")

    def add_old_loss(self, name: str, kind: int) -> None:
        self.add(name, HEAD_AGE_DAYS, built=None, head="long")
        match kind:
            case 5:
                self.add_runs(name, "Test", range(3, len(self.history)))
                self.add_runs(name, "Test", range(3), outcome="queued")
                self.lost.append(f"{name}, main")
            case 7:
                self.add_runs(name, "Test", range(OUTAGE_DAYS, len(self.history)))
                self.lost.append(f"{name}, main")
            case 8:
                self.mock("workflow", name, "Test", "disabled_inactivity")
                self.lost.append(f"{name}, Test")
            case _:
                self.add_runs(name, "Test", range(10, len(self.history)))
                self.add_runs(name, "Lint", range(len(self.history)))
                self.lost.append(f"{name}, Test")

    def add_active(self, number: int) -> None:
        name = f"acme/app-{number:03}"
        age_days = 1 + number % 80
        match number % 30:
            case 0 | 10 | 20:
                self.add(name, age_days, built=None)
            case 2:
                self.add(name, age_days, built="main~")
                self.lost.append(f"{name}, main")
            case 3:
                self.add(name, age_days, built="main~", head="readme")
                self.lost.append(f"{name}, main")
            case 4:
                self.add(name, age_days, built="main", head="readme")
            case kind if number in OLD_LOSSES:
                self.add_old_loss(name, kind)
            case 9 | 19 | 29:
                self.add(name, HEAD_AGE_DAYS, built=None, head="long")
                self.add_runs(name, "Test", range(len(self.history)))
            case _:
                self.add(name, age_days, built="main")
                self.healthy.append(name)

        if number % 5 == 1:
            self.mock("pull", name, self.commits["built"], str(DAY_S))
            self.mock("status", name, self.commits["built"], "ci/test", "success")
        if number % 30 == 1:
            pull = self.mock("pull", name, self.commits["lost"], str(2 * DAY_S))
            self.lost.append(f"{name}, pull request {pull}")

    def create(self, count: int) -> None:
        self.create_template()
        active = count * 15 // 100
        archived = count * 30 // 100

        for number in range(archived):
            name = f"acme/archived-{number:03}"
            self.add(name, age_days=1 + number, built="main~")
            self.mock("archive", name)

        for number in range(count - active - archived):
            name = f"acme/dormant-{number:03}"
            self.add(name, age_days=100 + number, built="main~" if number % 2 else None)
            if number % 10 == 0:
                self.mock("pull", name, self.commits["lost"], str(100 * DAY_S))

        for number in range(active):
            self.add_active(number)
        self.mock("pack-delay", "acme/app-002", str(SLOW_CLONE_S))


def read_report(mock: Mock, server: Servers) -> str:
    """Runs the quick start's command, and ends it once it has printed its findings."""
    (server.root / "token").write_text(mock.access["token"])
    command = [str(server.binary), f"--data={server.root}/data", "forge", "add", "acme", "--check-builds"]
    command += ["--kind=github", f"--url={mock.access['url']}", "--org=acme", f"--token-file={server.root}/token"]

    report = ""
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as process:
        assert process.stdout
        for line in process.stdout:
            report += line
            if line.startswith("matching contexts"):
                process.terminate()
                return report
    sys.exit(f"the command printed no report:\n{report}")


def measure_report(organization: Organization, server: Servers) -> list[str]:
    """Returns the goals that were missed."""
    start = time.monotonic()
    report = read_report(organization.mock, server)
    seconds = time.monotonic() - start
    requests = organization.mock("counts")["api"]
    print(report[report.index("Checked") :], file=sys.stderr)

    labels = "no build|no result|stopped workflow|too recent to tell"
    named = set(re.findall(rf"^(?:{labels}) +([^,]+, [^,]+),", report, re.MULTILINE))
    lost = set(organization.lost)
    header("Lost heads named", "Other heads named", "Time to the report", "API requests")
    row(f"{len(named & lost)} of {len(lost)}", len(named - lost), f"{seconds:.0f} s", f"{requests:,}")

    goals = {
        "exactly the lost heads": named == lost,
        "the time to the report": seconds <= SECONDS_MAX,
        "the requests of the report": requests <= REQUESTS_MAX,
    }
    return [goal for goal, is_met in goals.items() if not is_met]


def measure_server(organization: Organization, server: Servers, start: float, minutes: float) -> list[str]:
    """Makes pushes until `minutes` after `start`. Returns the goals that were missed."""
    mock = organization.mock
    mock("commit", WOKEN, "main")
    for name in itertools.cycle(organization.healthy):
        remaining_s = start + minutes * 60 - time.monotonic()
        if remaining_s <= 0:
            break
        mock("status", name, mock("commit", name, "main"), "ci/test", "success")
        time.sleep(min(PUSH_EVERY_S, remaining_s))

    left = HOURLY_ALLOWANCE - mock("counts")["charged"]
    memory_mb = server.peak_memory_mb()
    forge = server.surehook("forge", "show", "acme")
    fetched = f"{forge['repositories'] - forge['pending']:,} of {forge['repositories']:,}"
    missing = [build["repository"] for build in Api(server).items("builds") if build["state"] == "missing"]
    print()
    header("After", "Fetched", "Hourly limit left", "Peak memory of the server", "Missing builds")
    row(f"{minutes:g} min", fetched, f"{left:,} of {HOURLY_ALLOWANCE:,}", f"{memory_mb} MB", ", ".join(missing))

    goals = {
        "a fifth of the limit": left >= HOURLY_ALLOWANCE / 5,
        "the memory": memory_mb <= MEMORY_MB_MAX,
        "exactly the unbuilt push": missing == [WOKEN],
    }
    return [goal for goal, is_met in goals.items() if not is_met]


def measure(mock: Mock, server: Servers, minutes: float, is_smoke: bool) -> list[str]:
    organization = Organization(mock, server.root / "template.git")
    organization.create(40 if is_smoke else 1000)
    mock("token-kind", "fine-grained")
    mock("latency", str(LATENCY_MS))

    start = time.monotonic()
    missed = measure_report(organization, server)

    if is_smoke:
        server.surehook("endpoint", "set", "acme-builds", "--expect-within=5s")
        # The push needs a listing and a deadline, however long the report took.
        start = time.monotonic()
        minutes = 2
    return missed + measure_server(organization, server, start, minutes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    binary = os.environ.get("SUREHOOK_BINARY", "target/release/surehook")
    parser.add_argument("binary", nargs="?", type=Path, default=binary, help="default: $SUREHOOK_BINARY")
    parser.add_argument("--minutes", type=float, default=60, help="the whole run; the unbuilt push needs about 14")
    parser.add_argument("--smoke", action="store_true", help="a tiny run that only checks the benchmark")
    arguments = parser.parse_args()

    program = arguments.binary.absolute().with_name("surehook-mock-forge")
    with (
        subprocess.Popen([program, "github"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process,
        serve(arguments.binary.absolute()) as server,
    ):
        missed = measure(Mock(process), server, arguments.minutes, arguments.smoke)
    if missed:
        sys.exit(f"missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
