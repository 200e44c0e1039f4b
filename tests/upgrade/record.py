"""Records a format with its release's binary: record.py BINARY NUMBER

It records the fixture, and then the behavior. A part that exists is kept.

Needs libfaketime, and the programs of the oldest supported PostgreSQL on PATH. The clock is set back five years, so
every run of the gate also shows that the fixture's age does not matter.
"""

import sys
from pathlib import Path

import behavior
import formats
import probe
import recordings
from fixture import INSTALLATION_ARCHIVE, Fixture, save
from installation import Installation
from scenario import Scenario

# Below the ephemeral range.
RECEIVER_PORT = 28372


def five_years_ago():
    return {
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME": "-5y",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_DISABLE_SHM": "1",
        "NO_FAKE_STAT": "1",
    }


def record_fixture(binary, number):
    directory = formats.directory(number)
    directory.mkdir(exist_ok=True)
    # A test cannot rewrite encrypted URLs, so it listens where they point. With its own address, a format's tests do
    # not wait for those of another.
    receiver = (f"127.83.72.{number}", RECEIVER_PORT)
    with Installation(binary, five_years_ago()) as site:
        site.start_receiver(receiver)
        scenario = Scenario(number, site)
        scenario.populate()
        expected = {"root": str(site.root), "receiver": receiver, "tokens": site.credentials}
        expected["listings"] = scenario.inspect()
        save(site, scenario.contents(), directory / INSTALLATION_ARCHIVE)

        # The release now finishes the same work, which shows what a later build has to send.
        already_sent = len(site.receiver.requests)
        scenario.drain()
        expected["requests"] = site.receiver.requests[already_sent:]
        recordings.write(number, recordings.EXPECTED, expected)


def record_probed_data(binary, number):
    """The release finishes the fixture's work, and adds the probe's cases. Returns the directory in which it did."""
    with Installation(binary, five_years_ago()) as site:
        fixture = Fixture(number, site)
        fixture.load()
        fixture.start_receiver()
        server, _ = fixture.scenario.drain()
        probe.add_cases(site, number)
        # The probe opens this alert again.
        site.wait_for_rows(1, f"{probe.LAST_ALERT_MESSAGES} WHERE body ->> 'state' = 'resolved'")
        probe.wait_for_deliveries(site)
        site.stop(server)
        contents = [name for name in fixture.scenario.contents() if not name.endswith("backup")]
        save(site, contents, fixture.directory / behavior.ARCHIVE)
        return str(site.root)


def record_behavior(binary, number):
    root = record_probed_data(binary, number)
    # This is the gate's own run, so it has the real clock.
    with Installation(binary) as site:
        fixture = Fixture(number, site)
        results = behavior.observe(fixture, root)
        stored = {endpoint["name"] for endpoint in site.cli("endpoint list")}
        reached = {request["endpoint"] for request in site.receiver.requests}
        unreached = stored - probe.unreached_endpoints(site) - reached
        assert not unreached, f"the probe sends nothing to {unreached}"
    recordings.write(number, recordings.BEHAVIOR, {"root": root, "results": results})
    for earlier in formats.numbers()[:-1]:
        remove_alerts(earlier)


def remove_alerts(number: int) -> None:
    recording = recordings.read(number, recordings.BEHAVIOR)
    requests = behavior.without_alerts(recording["results"])
    if requests != recording["results"]:
        recordings.write(number, recordings.BEHAVIOR, recording | {"results": requests})


def main(binary, number):
    for result, record in ((recordings.EXPECTED, record_fixture), (recordings.BEHAVIOR, record_behavior)):
        if recordings.path(number, result).exists():
            print(f"{result} exists, and is kept")
        else:
            record(binary, number)
            print(f"recorded {result}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
