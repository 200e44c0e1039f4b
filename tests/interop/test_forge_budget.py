"""A server with default options follows 1,000 repositories within the rate limits of the mock forges.

Hours are scaled down to minutes. Each step advances the mock's clock and windows, and moves the times in the server's
schedule and budget back by as much. The server then runs what has become due. The real time that passes counts too.
"""

import time
from pathlib import Path

import pytest
from harness import mock_forge
from harness.api import database_url
from harness.processes import run, wait_for
from harness.surehook import start

pytestmark = pytest.mark.forge_budget
REPOSITORIES = 1000
HOUR_S = 3600
# A step makes polls late by its length, and a health check at that moment must not find them two minutes overdue.
STEP_MAX_S = 90
PASS_TIME = Path(__file__).parents[2] / "tests/surehook-test-app/src/pass_time.sql"
# Whether the server has run everything that is due, or has been refused by the budget since the last step.
IS_SETTLED = """
    SELECT next_listing_at > now()
           AND (NOT EXISTS (SELECT FROM remotes WHERE next_poll_at < now() - interval '1 second')
                OR deferred_at > now() - interval '5 seconds')
      FROM forges JOIN forge_budgets USING (connection_id)"""


class Simulation:
    def __init__(self, surehook, forge):
        self.psql = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", database_url(surehook)]
        self.forge = forge
        self.skipped_s = 0

    def now_s(self):
        return time.monotonic() + self.skipped_s

    def value(self, sql):
        return run([*self.psql, "-c", sql]).strip()

    def step(self, seconds):
        self.forge("pass-time", str(seconds))
        run([*self.psql, "-v", f"seconds={seconds}", "-f", PASS_TIME])
        self.skipped_s += seconds
        wait_for("the due polls", lambda: self.value(IS_SETTLED) == "t")

    def requests(self):
        counts = self.forge("counts")
        return counts["api"] + counts["git"]

    def pushes(self):
        return int(self.value("SELECT count(*) FROM outbox_events WHERE event_type = 'RepositoryPushed'"))


@pytest.mark.parametrize("kind", ["gitlab", "github"])
def test_a_thousand_repositories_stay_within_the_limits(tmp_path, kind):
    with mock_forge.start(kind) as forge, start(tmp_path / "surehook.log") as surehook:
        for number in range(REPOSITORIES):
            forge("create", f"acme/app-{number}")
        for number in range(0, REPOSITORIES, 100):
            forge("commit", f"acme/app-{number}", "main")
        (tmp_path / "token").write_text(forge.token)
        address = [f"--kind={kind}", f"--url={forge.url}", "--org=acme", f"--token-file={tmp_path}/token"]
        added = surehook("forge", "add", "acme", *address)
        forge("hook", added["hook_url"], added["hook_secret"])
        assert forge("send-hook", "ping", "{}") == 202

        simulation = Simulation(surehook, forge)
        started_s = simulation.now_s()
        while simulation.value("SELECT bool_and(is_cloned) FROM remotes") != "t":
            assert simulation.now_s() - started_s < 2 * added["budget"]["first_fetches_s"]
            simulation.step(60)
        fetched_s = simulation.now_s()

        # Neither a webhook nor the listing shows these pushes.
        for number in range(0, REPOSITORIES, 100):
            forge("branch", f"acme/app-{number}", "lost")
        before, step_s = simulation.requests(), STEP_MAX_S
        while simulation.now_s() + step_s <= fetched_s + added["budget"]["longest_delay_s"]:
            simulation.step(step_s if simulation.now_s() < fetched_s + 7000 else 20)
        simulation.step(int(fetched_s + added["budget"]["longest_delay_s"] - simulation.now_s()) - 10)
        wait_for("the lost pushes", lambda: simulation.pushes() == 10)
        hourly = (simulation.requests() - before) * HOUR_S / (simulation.now_s() - fetched_s)
        print(f"{kind}: first fetches took {fetched_s - started_s:.0f} s; then {hourly:.0f} requests an hour")
        assert hourly < 1500

        forge("commit", "acme/app-0", "main")
        for _ in range(4):
            simulation.step(STEP_MAX_S)
        wait_for("the push that the listing shows", lambda: simulation.pushes() == 11)
        assert forge("counts")["refused"] == 0
        shown = surehook("forge", "show", "acme")
        assert (shown["status"], shown["repositories"]) == ("healthy", REPOSITORIES)
        assert simulation.value("SELECT count(*) FROM alerts WHERE kind ~ '^(forge|polls)_'") == "0"
