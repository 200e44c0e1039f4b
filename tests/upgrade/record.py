"""Records the fixture and the interface snapshot of a format with its release's binary: record.py BINARY NUMBER

The directory format-NUMBER must contain surehook.toml. Needs libfaketime, and the programs of the oldest supported
PostgreSQL on PATH. The clock is set back five years, so every run of the gate also shows that the fixture's age does
not matter.
"""

import json
import re
import sys
from pathlib import Path

import formats
import interface
from installation import DATABASES, Installation
from scenario import Scenario

# A test cannot rewrite encrypted URLs, so it listens where they point. The port is below the ephemeral range.
RECEIVER_ADDRESS = ("127.83.72.1", 28372)


def record(binary, number):
    fixture = formats.directory(number)
    assert not (fixture / "expected.json").exists(), f"{fixture} is already recorded"
    past = {
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME": "-5y",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_DISABLE_SHM": "1",
        "NO_FAKE_STAT": "1",
    }
    with Installation(binary, past, RECEIVER_ADDRESS) as site:
        scenario = Scenario(number, site)
        settings = json.loads(site.run(site.binary, "config", "show", "--config", "surehook.toml", "--json"))
        absent = [key for key, setting in settings["settings"].items() if setting["source"] == "default"]
        assert not absent, f"surehook.toml lacks {absent}"

        scenario.populate()
        expected = {"root": str(site.root), "receiver": RECEIVER_ADDRESS, "tokens": site.credentials}
        expected["listings"] = scenario.inspect()
        for database in DATABASES:
            dump = site.run("pg_dump", "--no-owner", site.url(database))
            # Older versions of psql do not know these commands.
            (site.root / f"{database}.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*", "", dump))
        contents = [*scenario.contents(), *(f"{database}.sql" for database in DATABASES)]
        site.run("tar", "-czf", fixture / "installation.tar.gz", *contents)

        # The release now finishes the same work, which shows what a later build has to send.
        already_sent = len(site.receiver.requests)
        server = scenario.drain()
        expected["requests"] = site.receiver.requests[already_sent:]
        lines = interface.describe(site, scenario.operate(*server))
        (fixture / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
        (fixture / "interface.txt").write_text("".join(f"{line}\n" for line in sorted(lines)))


if __name__ == "__main__":
    record(sys.argv[1], int(sys.argv[2]))
