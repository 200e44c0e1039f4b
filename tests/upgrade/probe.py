"""Sends the same pushes, pull requests and events through every stored endpoint of a format.

The recorder runs these steps with the release's binary, and the gate with the current one. Each uses only the
interface of the format's release. A change of what they send needs a new recording of every format that it affects.
"""

import subprocess
from contextlib import contextmanager
from functools import partial

import scenario_2
import scenario_3
import scenario_4
import scenario_5
import scenario_6
import scenario_7
import scenario_8
import scenario_9
import scenario_10
import scenario_11
import scenario_12
from installation import Installation, concurrently, http, wait_for
from scenario import SERVE
from scenario_1 import SECRET, add_endpoint, git_url

PULL_REQUEST_HEAD = "e" * 40
# One has a detached repository, and one is disabled. The others select only failures, or withhold their webhooks.
UNREACHED_ENDPOINTS = {"orphaned", "departed", "notices", "cautious", "trial-builds", "watching", "preview"}
UNREACHED_ENDPOINTS |= {*scenario_2.FAILING, *scenario_6.WITHHOLDING}
# Each release with templates has its own meaning of `| safe`.
SAFE_TEMPLATES = {
    "safe-block": '{% set build %}{"ref": "{{ ref_name }}"}{% endset %}{"build": {{ build | safe }}}',
    "safe-literal": """{"options": {{ '{"depth": 1}' | safe }}, "ref": {{ ref | safe }}}""",
}
# Commits have this date, so that their ids are the same in every run.
DAY_AFTER_STORED_EVENTS = """
    SELECT to_char(max(created_at) + interval '1 day', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') FROM outbox_events"""
LAST_ALERT = "alerts WHERE kind = 'dead_letters' AND name = 'rejecting'"
LAST_ALERT_MESSAGES = f"""(SELECT convert_from(payload, 'UTF8')::jsonb AS body FROM outbox_events
                            WHERE event_type = 'surehook.alert' OFFSET 0) AS e
    JOIN (SELECT alert_id, resolved_at FROM {LAST_ALERT}) AS a ON a.alert_id::text = body ->> 'alert_id'"""
PUSH_EVENTS = "outbox_events WHERE event_type = 'RepositoryPushed'"
UNDECIDED_BUILDS = """expected_builds AS b JOIN endpoints AS e USING (endpoint_id)
    WHERE b.state = 'expected' AND e.expect_within_s = 1
       OR b.state = 'missing'
          AND NOT EXISTS (SELECT FROM alerts WHERE kind = 'build_missing' AND name = e.name AND resolved_at IS NULL)"""


def add_cases(site, number):
    """Adds the settings that the fixture lacks, and whose meaning a later release has changed. A server is running."""
    if number >= 2:
        for name, template in SAFE_TEMPLATES.items():
            (site.root / "template").write_text(template)
            add_endpoint(site, name, "--repo imported --template-file template")
        add_endpoint(site, "safe-data", '--aggregate note-1 --template {"note":{{text|safe}}}')
        url = site.receiver.url + "/safe-url/{{'team%2Fapp'|safe}}"
        site.cli(f"endpoint add safe-url --repo imported --url {url} --secret {SECRET} --allow-private")
    if number >= 3:
        deadline = "--expect-status ci/* --expect-within 1s"
        add_endpoint(site, "unbuilt", f"--repo imported {deadline}")
        for org, kind in scenario_3.FORGES.items():
            # Its CI builds pushes, and skips pull requests.
            events = f"--format {kind} --event-type push --event-type pull_request"
            add_endpoint(site, f"ci-{org}", f"--repo {org}/app {events} {deadline}")
            site.receiver.forge.update(f"{org}/app", **scenario_4.public_clone_urls(f"{org}/app"))
            site.cli(f"forge sync {org}")
    if number >= 6:
        add_endpoint(site, "rescuing", "--repo imported --expect-status ci/* --expect-within 1s --send if-missing")
    if number >= 7:
        add_endpoint(site, "unproven", "--repo imported --expect-status ci/* --expect-within 1s --expect-builds usual")


def unreached_endpoints(site: Installation) -> set[str]:
    """The endpoint that a customer has added has a URL outside the test."""
    return UNREACHED_ENDPOINTS | {site.credentials["own endpoint"]}


def wait_for_deliveries(site):
    site.wait_for_rows(0, "outbox_status WHERE status = 'pending'")


class Probe:
    def __init__(self, site, number):
        self.site = site
        self.number = number
        self.date = site.sql(DAY_AFTER_STORED_EVENTS)
        self.started_at = site.sql("SELECT now()")
        self.address = None

    def run(self):
        """Starts a server, and returns when the events have caused all their webhooks and alerts."""
        site = self.site
        with self.pages_held():
            self.send_events()

        # This push opens the last alert. The check that sends it also sends those that opened earlier.
        site.receiver.statuses = {"rejecting": 400}
        self.push_hosted("team/app")
        site.wait_for_rows(1, f"{LAST_ALERT_MESSAGES} WHERE resolved_at IS NULL")
        wait_for_deliveries(site)

    @contextmanager
    def pages_held(self):
        """Takes the monitor's lock, so that the machine's speed does not decide which alerts share a page."""
        session = self.site.spawn("psql", "-XqAt", self.site.url("surehook"), stdin=subprocess.PIPE)
        with session.stdin:
            print("SELECT pg_advisory_lock(hashtext('surehook.alerts'));", file=session.stdin, flush=True)
            session.stdout.readline()
            yield

    def send_events(self):
        site = self.site
        pushes = int(site.sql(f"SELECT count(*) FROM {PUSH_EVENTS}"))
        if self.number >= 3:
            self.add_new_upstream("tea/new")
            pushes += 1
        self.start_server()
        self.push_first()
        if self.number >= 12:
            # A deployment waits for the deadline check too.
            concurrently(self.deploy_branch, self.deploy_tag)
            pushes += 2
        steps = self.push_steps()
        concurrently(*steps, self.publish)
        site.wait_for_rows(pushes + 1 + len(steps), PUSH_EVENTS)
        if self.number >= 2:
            site.wait_for_rows(0, "outbox_staged_events")
        wait_for_deliveries(site)
        if self.number >= 3:
            site.wait_for_rows(1, f"build_checks WHERE checked_at > '{site.sql('SELECT now()')}'")
            site.wait_for_rows(0, UNDECIDED_BUILDS)

    def start_server(self):
        self.address = self.site.start(SERVE)[1]
        route = "readyz/git" if self.number >= 3 else "readyz"
        wait_for("the server", lambda: http(f"http://{self.address}/{route}")[0] == 200)
        if self.number == 1:
            # After a stop of years, 0.1.0 is ready before it has a partition for new events.
            self.site.sql("SELECT outbox_ensure_partitions()")

    def push_first(self) -> None:
        """Opens the oldest alert, which gives a shared page its subject.

        One deadline check examines every build that is due, so any other push would delay this alert.
        """
        # On a slow machine, one check would otherwise open the alerts of both endpoints.
        if self.number >= 6:
            self.site.cli("endpoint set rescuing --expect-within 1h")
        self.push_on_disk("imported")
        if self.number >= 3:
            self.site.wait_for_rows(1, "alerts WHERE kind = 'build_missing' AND name = 'unbuilt'")
        if self.number >= 6:
            self.site.cli("endpoint set rescuing --expect-within 1s")

    def push_steps(self):
        """Each step makes one push."""
        steps = []
        if self.number >= 2:
            steps += [partial(self.push_on_disk, scenario_2.WATCHED, scenario_2.AS_ALICE), self.push_to_followed]
        if self.number >= 3:
            steps += [partial(self.push_hosted, name) for name in ("ci/app", "ci/silent")]
            steps.append(partial(self.push, self.site.root / "forge/retired.bak", "retired"))
            steps += [partial(self.work_on_forge, f"{org}/app") for org in scenario_3.FORGES]
        if self.number >= 4:
            steps.append(partial(self.work_on_forge, scenario_4.REVIEWED))
        if self.number >= 6:
            steps += [partial(self.push_hosted, scenario_6.WITHHELD), self.push_with_report]
        if self.number >= 7:
            steps += [partial(self.push_hosted, scenario_7.USUAL), self.work_on_selection]
        if self.number >= 8:
            steps.append(partial(self.push_hosted, scenario_8.DOCUMENTED))
        if self.number >= 9:
            steps.append(partial(self.push_hosted, scenario_9.EXCUSED))
        if self.number >= 10:
            steps += [partial(self.push_hosted, name) for name in (scenario_10.WORKFLOWS, scenario_10.RENDERED)]
            steps.append(partial(self.push_and_fetch, scenario_10.UNSTARTED))
        if self.number >= 11:
            steps.append(partial(self.push_hosted, scenario_11.PLAIN))
        return steps

    def push(self, url, name, options=()):
        """Adds a commit to main, and returns its id."""
        self.site.run("git", "clone", url, f"probe/{name}")
        return self.site.push(url, "main", f"probe/{name}", options, self.date)

    def push_hosted(self, name):
        return self.push(git_url(self.site, self.address, name, "admin"), name)

    def push_on_disk(self, name, options=()):
        return self.push(self.site.root / f"{name}.git", name, options)

    def push_to_followed(self):
        self.push_on_disk("upstream")
        assert scenario_2.notify_mirror(self.site, self.address) == 202

    def add_new_upstream(self, name):
        """The server finds this repository in its first listing."""
        listed = {"created_at": self.date, **scenario_4.public_clone_urls(name)}
        scenario_3.create_upstream(self.site, name, is_empty=True, **listed)
        self.push_on_disk(name)

    def wait_for_poll(self, name):
        """A payload then follows from this binary's listing, and no overdue poll finds a push before its webhook."""
        caught_up = f"""remotes AS m JOIN repositories AS r USING (repository_id) JOIN forges AS f USING (connection_id)
            WHERE r.name = '{name}' AND least(m.last_success_at, f.last_success_at) > '{self.started_at}'"""
        self.site.wait_for_rows(1, caught_up)

    def push_with_report(self):
        site, name = self.site, scenario_6.REPORTED
        self.wait_for_poll(name)
        before = site.run("git", "-C", f"{name}.git", "rev-parse", "main")
        body = scenario_6.push_body(site, "main", before, self.push_on_disk(name))
        scenario_6.report_push(site, self.address, body)

    def work_on_forge(self, name):
        """A push whose build passes, and a pull request that is not built."""
        site = self.site
        self.wait_for_poll(name)
        commit = self.push_on_disk(name)
        with site.receiver.forge.edit() as state:
            passed = {"id": 1, "state": "success", "status": "success", "context": "ci/test", "name": "ci/test"}
            state["statuses"][commit] = [passed]
        scenario_4.report_push(site, self.address, name, commit)
        scenario_4.change_pull_request(site, self.address, name, "opened", 7, PULL_REQUEST_HEAD)

    def work_on_selection(self):
        """Pull requests inside and outside the selection, and a push without a webhook."""
        site, name = self.site, scenario_7.INCLUDED
        self.wait_for_poll(name)
        scenario_7.open_pull_request(site, self.address, "selective/other", "outside")
        scenario_7.open_pull_request(site, self.address, name, "inside")
        self.push_and_fetch(name)

    def push_and_fetch(self, name):
        self.wait_for_poll(name)
        self.push_on_disk(name)
        self.site.cli(f"repo fetch {name}")

    def deploy_branch(self) -> None:
        """The push follows a rollback."""
        site, name = self.site, scenario_12.DEPLOYED
        commit = self.push_hosted(name)
        scenario_2.wait_for_push(site, commit)
        scenario_3.report(site, self.address, name, commit, "success")
        for hook in ("production", "staging"):
            scenario_12.wait_for_deployment(site, hook, commit)

    def deploy_tag(self) -> None:
        commit = scenario_12.push_passing_tag(self.site, self.address, "v3.0.0", self.date)
        for hook in ("publishing", "packaging"):
            scenario_12.wait_for_deployment(self.site, hook, commit)

    def publish(self):
        self.site.sql("""SELECT outbox_enqueue('OrderPaid', 'order-1', '{"order":  2, "by": "é"}')""")
        if self.number >= 2:
            self.site.sql("""SELECT outbox_publish('InvoicePaid', 'invoice-1', '{"invoice": 3}')""")
            self.site.sql("""SELECT outbox_publish('Noted', 'note-1', '{"text": "[1, 2]"}')""")
        if self.number >= 4:
            self.site.sql("""SELECT outbox_publish('shipment.returned', 'shipment-1', '{"shipment": 1}')""")
        if self.number >= 5:
            for owner in scenario_5.OWNERS:
                scenario_5.publish(self.site, owner, 3)
        if self.number >= 6:
            scenario_5.publish(self.site, "returning", 3)
        if self.number >= 7:
            scenario_5.publish(self.site, "lapsed", 3)
        if self.number >= 9:
            scenario_9.publish_release(self.site, "probed")
        if self.number >= 11:
            scenario_11.publish_note(self.site, 3)
        if self.number >= 12:
            scenario_12.publish_order(self.site, 3)
