"""Records the fixture and the interface snapshot with a released binary: record.py BINARY

Needs libfaketime, and the programs of the oldest supported PostgreSQL on PATH. The clock is set back five years, so
every run of the gate also shows that the fixture's age does not matter.
"""

import json
import re
import sys
from pathlib import Path

import interface
import scenario
from installation import DATABASES, Installation
from scenario import FIXTURE


def record(binary):
    past = {
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME": "-5y",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_DISABLE_SHM": "1",
        "NO_FAKE_STAT": "1",
    }
    with Installation(binary, past) as site:
        tokens = scenario.populate(site)
        expected = {"root": str(site.root), "tokens": tokens, "listings": scenario.inspect(site)}
        for database in DATABASES:
            dump = site.run("pg_dump", "--no-owner", site.url(database))
            # Older versions of psql do not know these commands.
            (site.root / f"{database}.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*", "", dump))
        contents = ["data", "backup", "imported.git", "detached.git", "surehook.sql", "inbox.sql"]
        site.run("tar", "-czf", FIXTURE / "installation.tar.gz", *contents)

        # The release now finishes the same work, which shows what a later build has to send.
        already_sent = len(site.receiver.requests)
        server = scenario.drain(site)
        expected["requests"] = site.receiver.requests[already_sent:]
        lines = interface.describe(site, scenario.operate(site, tokens, *server))
        (FIXTURE / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
        (FIXTURE / "interface.txt").write_text("".join(f"{line}\n" for line in sorted(lines)))


if __name__ == "__main__":
    record(sys.argv[1])
