"""Pull requests on a real Gitea reach the receiver, although their webhooks are lost."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from harness import gitea, watch
from harness.processes import wait_for
from harness.web import recorder

pytestmark = pytest.mark.pull_requests

REPOSITORIES = 5
PULL_REQUESTS = 100
BUILT = {"opened", "reopened", "synchronized"}


class Team:
    """The organization `acme`, its webhook, and an endpoint for its pull requests."""

    def __init__(self, forge, follower, requests):
        self.forge, self.follower, self.requests = forge, follower, requests
        self.files = 0
        forge.post("orgs", {"username": "acme"})
        for number in range(REPOSITORIES):
            forge.post("orgs/acme/repos", {"name": f"r{number}", "auto_init": True, "default_branch": "main"})

    def connect(self, token_file, url):
        token_file.write_text(self.forge.token)
        source = ["--kind=gitea", f"--url=http://127.0.0.1:{self.forge.port}", "--org=acme", "--allow-private"]
        added = self.follower.surehook("forge", "add", "acme", *source, f"--token-file={token_file}", "--interval=10s")
        self.add_hook(added["hook_url"], added["hook_secret"])
        options = ["--repo=acme/*", "--format=gitea", "--event-type=pull_request", "--allow-private"]
        self.follower.surehook("endpoint", "add", "ci", "--url", url, *options)

    def add_hook(self, url, secret):
        config = {"url": url, "content_type": "json", "secret": secret}
        hook = {"type": "gitea", "active": True, "events": ["push", "pull_request"], "config": config}
        self.forge.post("orgs/acme/hooks", hook)

    def commit(self, name, **options):
        self.files += 1
        self.forge.post(f"repos/{name}/contents/file-{self.files}", {"content": "YQ==", **options})

    def open(self, name, prefix=""):
        branch = f"topic-{self.files}"
        self.commit(name, new_branch=branch)
        return self.forge.post(f"repos/{name}/pulls", {"head": branch, "base": "main", "title": prefix + branch})

    def push(self, pull):
        self.commit(pull["base"]["repo"]["full_name"], branch=pull["head"]["ref"])

    def close(self, pull):
        self.forge.request("PATCH", path_of(pull), {"state": "closed"})

    def events(self, pull):
        """The distinct webhooks of a pull request, in order of arrival."""
        distinct = {request.headers["x-gitea-delivery"]: request for request in list(self.requests)}
        return [request for request in distinct.values() if request.payload["pull_request"]["id"] == pull["id"]]


def path_of(pull):
    return f"repos/{pull['base']['repo']['full_name']}/pulls/{pull['number']}"


def is_reconstructed(request):
    return request.headers.get("x-event-reconstructed") == "true"


def shape(value):
    return {name: shape(field) for name, field in value.items()} if isinstance(value, dict) else type(value).__name__


@contextmanager
def start(tmp_path):
    """Yields a team with one pull request that is older than the endpoint, and that pull request."""
    with (
        gitea.start(tmp_path / "gitea.log") as forge,
        watch.start(tmp_path / "surehook.log") as follower,
        recorder() as (url, requests),
    ):
        team = Team(forge, follower, requests)
        old = team.open("acme/r0")
        team.connect(tmp_path / "token", url)
        yield team, old


def test_a_reconstructed_event_has_the_shape_of_giteas_own(tmp_path):
    with start(tmp_path) as (team, _), recorder() as (url, originals):
        team.add_hook(url, "secret")
        updated, closed = team.open("acme/r1"), team.open("acme/r2")
        ready = team.open("acme/r2", "WIP: ")
        wait_for("the relayed webhooks", lambda: all(map(team.events, [updated, closed, ready])))

        def original(action, pull):
            hooks = [hook for hook in originals if hook.payload.get("action") == action]
            return next((hook for hook in hooks if hook.payload["pull_request"]["id"] == pull["id"]), None)

        with team.follower.killed():
            team.push(updated)
            team.close(closed)
            team.forge.request("PATCH", path_of(ready), {"title": ready["head"]["ref"]})
            missed = {"opened": team.open("acme/r3"), "synchronized": updated, "closed": closed, "edited": ready}
            # Gitea sends the webhooks of one event in order of their creation, so surehook's have failed by then.
            wait_for("Gitea's webhooks", lambda: all(original(*case) for case in missed.items()))
        for action, pull in missed.items():
            [sent] = wait_for(action, lambda pull=pull: list(filter(is_reconstructed, team.events(pull))))
            real = original(action, pull)
            assert shape(sent.payload) == shape(real.payload)
            for field in ("action", "number", "commit_id"):
                assert sent.payload[field] == real.payload[field]
            assert sent.payload["pull_request"]["head"]["sha"] == real.payload["pull_request"]["head"]["sha"]
            assert sent.payload.get("changes") == real.payload.get("changes")
            assert sent.payload["repository"]["clone_url"] == real.payload["repository"]["clone_url"]
            for header in ("x-gitea-event", "x-gitea-event-type", "content-type"):
                assert sent.headers[header] == real.headers[header]

        # No poll has seen this commit before its webhook, unless it ran in that very moment.
        def has_pusher():
            team.commit("acme/r4")
            pushers = [(event.payload["pusher"], event.payload.get("pusher_id")) for event in team.follower.requests]
            return any(pusher and (pusher["name"], account) == (gitea.USER, 1) for pusher, account in pushers)

        wait_for("a push with its account", has_pusher)


def test_every_final_head_arrives_despite_random_kills(tmp_path):
    seed = random.randrange(1 << 32)
    print(f"\nseed {seed}")
    changes, kills = random.Random(seed), random.Random(seed + 1)
    with start(tmp_path) as (team, old), ThreadPoolExecutor(1) as background:
        pulls, closed = [], []

        def work():
            for _ in range(PULL_REQUESTS):
                pulls.append(team.open(f"acme/r{changes.randrange(REPOSITORIES)}"))
                if changes.random() < 0.5:
                    team.push(changes.choice(pulls))
                if changes.random() < 0.1:
                    closed.append(pulls.pop(changes.randrange(len(pulls))))
                    team.close(closed[-1])

        working, killed = background.submit(work), 0
        while not working.done():
            # These waits choose the moments of the fault.
            time.sleep(kills.uniform(0, 12))
            with team.follower.killed():
                killed += 1
                time.sleep(kills.uniform(0, 6))
        working.result()
        heads = {pull["id"]: team.forge.request("GET", path_of(pull))["head"]["sha"] for pull in pulls}

        def unfinished():
            def built(pull):
                payloads = [event.payload for event in team.events(pull)]
                return [body["pull_request"]["head"]["sha"] for body in payloads if body["action"] in BUILT]

            def is_left_open(pull):
                actions = [event.payload["action"] for event in team.events(pull)]
                return actions and "closed" not in actions

            lacking = [pull for pull in pulls if built(pull)[-1:] != [heads[pull["id"]]]]
            return [path_of(pull) for pull in lacking + list(filter(is_left_open, closed))]

        with suppress(AssertionError):
            wait_for("every final head", lambda: not unfinished())
        assert unfinished() == []

        reconstructed = 0
        for pull in pulls + closed:
            events = team.events(pull)
            states = [(e.payload["pull_request"]["head"]["sha"], e.payload["action"] == "closed") for e in events]
            for event, state in zip(events, states, strict=True):
                reconstructed += is_reconstructed(event)
                assert not is_reconstructed(event) or states.count(state) == 1, (path_of(pull), states)
        assert reconstructed > 0 and not team.events(old)
        assert team.follower.surehook("forge", "show", "acme")["status"] == "healthy"
        print(
            f"{killed} kills, {len(pulls)} open and {len(closed)} closed pull requests, {reconstructed} reconstructed"
        )
