"""A token in a URL template reaches the receiver, but not a dump, throughout the life of a master key."""

import re
import shlex
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from harness.history import Clone
from harness.installation import stderr_of
from harness.processes import environment, wait_for
from harness.surehook import Repository
from harness.web import recorder

pytestmark = pytest.mark.secrets
DOCS = Path(__file__).parents[2] / "docs/guides"
TOKEN = "CanaryToken"


class Site:
    """A repository, and endpoints whose URLs name the pushed branch."""

    def __init__(self, installation, url, requests):
        self.installation, self.origin, self.requests = installation, url, requests

    def create_repository(self, surehook):
        self.clone = Clone(self.installation.files / "clone", Repository(surehook, "app").remote)
        self.clone.commit("First", "file")

    def url(self, name, token=TOKEN):
        return f"--url={self.origin}{name}/{{{{ branch }}}}?token={token}"

    def add(self, surehook, name, *options):
        common = ["--repo=team/app", "--allow-private", "--max-attempts=1"]
        surehook("endpoint", "add", name, self.url(name), *common, *options)

    def push(self, *branches):
        self.clone.git("push", self.clone.remotes[0], *(f"main:refs/heads/{branch}" for branch in branches))

    def assert_received(self, name, branches, token=TOKEN):
        """Compares the requests since the previous call."""

        def received():
            return [request for request in self.requests if request.path.startswith(f"/{name}/")]

        wait_for(f"the webhooks of {name}", lambda: len(received()) >= len(branches))
        assert [request.path for request in received()] == [f"/{name}/{branch}?token={token}" for branch in branches]
        for request in received():
            self.requests.remove(request)
        assert self.installation.sql("SELECT count(*) FROM outbox_attempts WHERE outcome <> 'success'") == "0"


@pytest.fixture
def site(installation):
    with recorder() as (url, requests):
        yield Site(installation, url, requests)


def documented_endpoints(origin):
    """The options of each documented `endpoint add` that has a credential in its arguments."""
    text = "".join((DOCS / page).read_text() for page in ("ci-recipes.md", "templates.md")).replace("\\\n", "")
    for options in re.findall(r"^surehook endpoint add \S+ (.*(?:TOKEN|DIGEST).*)", text, re.MULTILINE):
        local = re.sub("https://[^/]+/", origin, options).replace("--secret-file secret.txt", "--secret TOKEN")
        yield shlex.split(re.sub("TOKEN|DIGEST", TOKEN, local))


def test_the_recipes_leave_no_credential_in_a_dump(installation, site):
    keyed, recipes = installation.keyed, list(documented_endpoints(site.origin))
    assert len(recipes) >= 4
    with installation.running(keyed, "serve"):
        site.create_repository(keyed)
        for number, options in enumerate(recipes):
            keyed("endpoint", "add", f"recipe-{number}", "--allow-private", *options)
        site.push("main")
        delivered = "SELECT count(DISTINCT endpoint_name) FROM outbox_status WHERE status = 'published'"
        wait_for("the webhooks", lambda: int(installation.sql(delivered)) == len(recipes))
        assert all(TOKEN in request.path for request in site.requests)
        assert TOKEN not in installation.dump()


def test_stored_and_waiting_webhooks_survive_every_change_of_the_key(installation, site):
    keyless, keyed, second = installation.keyless, installation.keyed, TOKEN + "2"
    with installation.running(keyless, "serve") as log:
        site.create_repository(keyless)
        site.add(keyless, "ci")
        site.push("a")
        site.assert_received("ci", "a")
        (first,) = wait_for("the result", lambda: keyless("delivery", "list", "--state=published"))
        keyless("endpoint", "pause", "ci")
        site.push("b")
        keyless("endpoint", "set", "ci", site.url("ci", second))
        keyed("key", "encrypt")
        assert TOKEN not in installation.dump()

        # The server has no key, so it can neither render this push nor run this backfill.
        site.push("c")
        site.add(keyed, "late", "--backfill=1h")
        wait_for("the log", lambda: "template can be decrypted" in log.read_text())
        wait_for("a step", lambda: installation.sql("SELECT worked_by FROM outbox_jobs"))
        assert installation.sql("SELECT state, failures FROM outbox_jobs") == "running|0"
        keyed("key", "generate", "--add", str(installation.key))
        keyed("key", "rotate")
        installation.key.write_text(installation.key.read_text().split()[-1])
        keyed("endpoint", "resume", "ci")
        with installation.running(keyed, "worker", "--database-url", installation.url()):
            site.assert_received("ci", "bc", second)
            site.assert_received("late", "abc")
        assert TOKEN not in installation.dump()

        keyed("key", "decrypt")
        keyless("delivery", "redeliver", first["delivery_id"])
        site.assert_received("ci", "a", second)
        site.push("d")
        site.assert_received("ci", "d", second)


@pytest.mark.slow
def test_a_busy_lane_continues_when_its_renderings_are_encrypted(installation, site):
    keyed, branches = installation.keyed, [f"b{number:03}" for number in range(600)]
    with installation.running(keyed, "serve"):
        keyed("key", "decrypt")
        site.create_repository(keyed)
        site.add(keyed, "ci", "--rate-max=200")
        site.push(*branches)
        # Git's report can precede the capture of a large push, which the next test covers.
        wait_for("the capture", lambda: int(installation.sql("SELECT count(*) FROM outbox_bodies")) == len(branches))
        keyed("key", "encrypt")
        site.assert_received("ci", branches)
        assert TOKEN not in installation.dump()


def test_a_capture_that_overlaps_encryption_leaves_no_credential(installation, site):
    keyed = installation.keyed
    with installation.running(keyed, "serve"), ThreadPoolExecutor() as background:
        keyed("key", "decrypt")
        site.create_repository(keyed)
        site.add(keyed, "ci")
        psql, pipe = ["psql", "-XAtq", "-d", installation.url()], subprocess.PIPE
        with subprocess.Popen(psql, stdin=pipe, stdout=pipe, text=True, env=environment()) as lock:
            # A capture renders its webhooks before it writes this table.
            print("BEGIN; LOCK repository_refs IN SHARE MODE; SELECT 'locked';", file=lock.stdin, flush=True)
            assert lock.stdout.readline() == "locked\n"
            push = background.submit(site.push, "a")
            waiting = "SELECT pid FROM pg_locks WHERE relation = 'repository_refs'::regclass AND NOT granted"
            wait_for("the capture", lambda: installation.sql(waiting))
            encrypt = background.submit(keyed, "key", "encrypt")
            wait_for("the new key", lambda: installation.sql("SELECT key_id FROM outbox_master_key") != "none")
        push.result()
        encrypt.result()
        site.assert_received("ci", "a")
        assert TOKEN not in installation.dump()


def test_a_request_that_overlaps_encryption_leaves_no_credential_in_its_dead_letter(installation):
    keyed, respond = installation.keyed, threading.Event()
    with recorder(status=400, gate=respond) as (url, requests), installation.running(keyed, "serve"):
        site = Site(installation, url, requests)
        keyed("key", "decrypt")
        site.create_repository(keyed)
        site.add(keyed, "ci", "--timeout=2m")
        site.push("a")
        wait_for("the request", lambda: requests)
        keyed("key", "encrypt")
        respond.set()
        delivery_id = wait_for("the dead letter", lambda: installation.sql("SELECT delivery_id FROM outbox_dlq"))
        assert TOKEN not in installation.dump()
        keyed("dlq", "replay", delivery_id)
        wait_for("the replay", lambda: len(requests) > 1)
        assert requests[1].path == f"/ci/a?token={TOKEN}"


def test_a_damaged_template_holds_only_its_own_events(installation, site):
    keyed = installation.keyed
    with installation.running(keyed, "serve"):
        site.create_repository(keyed)
        for name in ("ci", "damaged"):
            site.add(keyed, name)
        keyed("endpoint", "pause", "damaged")
        site.push("a")
        installation.sql("UPDATE endpoints SET template_secrets = ciphertext WHERE name = 'damaged'")
        site.push("b")
        site.assert_received("ci", "ab")
        assert "is damaged" in stderr_of(keyed, "key", "status")
        keyed("key", "reset", "--discard-secrets")
        assert "discarded by a key reset" in stderr_of(keyed, "endpoint", "resume", "damaged")
        wait_for("both deliveries", lambda: len(keyed("delivery", "list", "--endpoint=damaged")) == 2)
        keyed("endpoint", "set", "damaged", site.url("damaged"))
        keyed("endpoint", "resume", "damaged")
        site.assert_received("damaged", "ab")
        assert TOKEN not in installation.dump()
