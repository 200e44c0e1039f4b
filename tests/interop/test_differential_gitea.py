"""A real Gitea sends each webhook both directly and through surehook. The direct one is the oracle."""

import os
import random
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from harness import actions, gitea, lossy, watch
from harness.actions import Project
from harness.history import ZERO
from harness.processes import free_port, wait_for
from harness.team import Account
from harness.web import Request, recorder

SEED = int(os.environ.get("DRILL_SEED", "1"))
ACTIONS = int(os.environ.get("DRILL_ACTIONS", "200"))
ACTIONS_PER_KILL = 25
REF_EVENTS = ["push", "create", "delete"]
EVENTS = [*REF_EVENTS, "release", "pull_request"]
# The default from Gitea 1.26 on.
URL_DETECTION = "[server]\nPUBLIC_URL_DETECTION = auto\n"


@dataclass
class Webhook:
    """Two are equal if a receiver gets the same event and the same bytes."""

    event: str
    body: bytes
    is_reconstructed: bool
    # A release counts as a webhook of its tag, so their order is compared too.
    ref: str
    # The ref's new value. Empty for a release or a pull request.
    value: str
    summary: str = field(compare=False)

    @classmethod
    def read(cls, request: Request) -> Webhook:
        event = request.headers["x-gitea-event"]
        body = request.payload
        match event:
            case "push":
                ref, value = body["ref"], body["after"]
            case "create" | "delete":
                ref = f"refs/{'tags' if body['ref_type'] == 'tag' else 'heads'}/{body['ref']}"
                value = body.get("sha", ZERO)
            case "release":
                ref, value = f"refs/tags/{body['release']['tag_name']}", ""
            case _:
                ref, value = f"refs/pull/{body['number']}", ""
        is_reconstructed = request.headers.get("x-event-reconstructed") == "true"
        summary = f"{request.received_at % 10_000:.2f} {event} {body.get('before', ''):.7}..{value:.7}"
        summary += f" by {body['sender']['login']}{', reconstructed' if is_reconstructed else ''}"
        return cls(event, request.body, is_reconstructed, ref, value, summary)


# Gets the webhooks of a ref from Gitea and from surehook, and returns what is wrong with the latter.
Check = Callable[[Project, str, list[Webhook], list[Webhook]], str | None]


def by_ref(requests: list[Request], project: Project) -> dict[str, list[Webhook]]:
    """A delivery that is repeated under its id counts once."""
    distinct: dict[str, Request] = {}
    for request in list(requests):
        first = distinct.setdefault(request.headers["x-gitea-delivery"], request)
        assert first.body == request.body
    webhooks = defaultdict(list)
    for request in distinct.values():
        if request.payload["repository"]["full_name"] == project.name:
            webhook = Webhook.read(request)
            webhooks[webhook.ref].append(webhook)
    return webhooks


def add_hook(forge: gitea.Gitea, url: str, secret: str, events: list[str], owner: str = "orgs/acme") -> None:
    config = {"url": url, "content_type": "json", "secret": secret}
    forge.post(f"{owner}/hooks", {"type": "gitea", "active": True, "events": events, "config": config})


@dataclass
class Site:
    directory: Path
    forge: gitea.Gitea
    follower: watch.Watcher
    rng: random.Random
    projects: list[Project]
    # The requests at each receiver: "direct", "through surehook", and any that only explain a failure.
    requests: dict[str, list[Request]]
    endpoint_url: str

    def connect(self, hook_port: int, *options: str, with_repository_hooks: bool = False) -> None:
        self.wait_for_main("direct")
        self.requests["direct"].clear()
        token = self.directory / "token"
        token.write_text(self.forge.token)
        source = ["--kind=gitea", f"--url=http://127.0.0.1:{self.forge.port}", "--org=acme", "--allow-private"]
        added = self.follower.surehook("forge", "add", "acme", *source, f"--token-file={token}", *options)
        target = ["--repo=acme/*", "--format=gitea", f"--url={self.endpoint_url}", "--allow-private"]
        self.follower.surehook("endpoint", "add", "ci", *target, *(f"--event-type={event}" for event in EVENTS))
        hook_url = f"http://127.0.0.1:{hook_port}{urlsplit(added['hook_url']).path}"
        add_hook(self.forge, hook_url, added["hook_secret"], [*EVENTS, "repository"])
        if with_repository_hooks:
            for project in self.projects:
                add_hook(self.forge, hook_url, added["hook_secret"], EVENTS, f"repos/{project.name}")

    def perform(self, action: actions.Action) -> None:
        project = self.rng.choice(self.projects)
        print(f"{time.time() % 10_000:.2f} {project.name}: {action.__name__}")
        action(project)

    def wait_for_main(self, receiver: str) -> None:
        def has_arrived(project: Project) -> bool:
            webhooks = by_ref(self.requests[receiver], project)["refs/heads/main"]
            return any((each.event, each.value) == ("push", project.main) for each in webhooks)

        wait_for(f"the last push to arrive {receiver}", lambda: all(map(has_arrived, self.projects)))

    def flush(self) -> None:
        """Waits for one more push. Both senders have queues, so it follows their earlier webhooks."""
        for project in self.projects:
            actions.push_commits(project)
        self.wait_for_main("direct")
        self.wait_for_main("through surehook")

    def differences(self, check: Check) -> list[str]:
        lines = []
        for project in self.projects:
            webhooks = {receiver: by_ref(requests, project) for receiver, requests in self.requests.items()}
            direct, ours = webhooks["direct"], webhooks["through surehook"]
            for ref in sorted({*direct, *ours}):
                if problem := check(project, ref, direct[ref], ours[ref]):
                    lines.append(f"{project.name} {ref}: {problem}")
                    lines += [f"  {name}: {each.summary}" for name, refs in webhooks.items() for each in refs[ref]]
        return lines

    def assert_agreement(self, check: Check) -> None:
        # After a timeout, the differences are the better message.
        with suppress(AssertionError):
            wait_for("the receivers to agree", lambda: not self.differences(check))
        differences = self.differences(check)
        if not differences:
            # A fetch by command sends any further update that still waits for its webhook.
            for project in self.projects:
                self.follower.surehook("repo", "fetch", project.name)
            wait_for("the deliveries", lambda: not self.follower.surehook("delivery", "list", "--state=pending"))
            differences = self.differences(check)
        for receiver, requests in self.requests.items():
            marked = sum("x-event-reconstructed" in request.headers for request in requests)
            print(f"{receiver}: {len(requests)} webhooks, of which {marked} are reconstructed")
        if differences:
            pytest.fail("\n".join([f"DRILL_SEED={SEED}", *differences]), pytrace=False)

    def assert_no_alert(self) -> None:
        assert self.follower.surehook("alert", "list", "--all") == []
        connection = self.follower.surehook("forge", "show", "acme")
        assert (connection["status"], connection["replaced_bodies"]) == ("healthy", [])


@contextmanager
def start(directory: Path, repositories: list[str], public_host: str = "127.0.0.1") -> Iterator[Site]:
    """surehook and the developers always reach Gitea at 127.0.0.1."""
    port = free_port()
    with (
        gitea.start(directory / "gitea.log", port, f"http://{public_host}:{port}", URL_DETECTION) as forge,
        watch.start(directory / "surehook.log") as follower,
        recorder() as (direct_url, direct),
        recorder() as (endpoint_url, ours),
    ):
        rng = random.Random(SEED)
        forge.post("orgs", {"username": "acme"})
        add_hook(forge, direct_url, "", EVENTS)
        [owners] = forge.request("GET", "orgs/acme/teams")
        accounts = [Account(forge, name) for name in ("ada", "bob")]
        for account in accounts:
            forge.request("PUT", f"teams/{owners['id']}/members/{account.name}")
        for name in repositories:
            forge.post("orgs/acme/repos", {"name": name, "private": name == "private", "default_branch": "main"})
        projects = [Project(forge, directory / name, accounts, rng) for name in repositories]
        requests = {"direct": direct, "through surehook": ours}
        yield Site(directory, forge, follower, rng, projects, requests, endpoint_url)


def same_webhooks(project: Project, ref: str, direct: list[Webhook], ours: list[Webhook]) -> str | None:
    if ref in project.former_names and direct[-1].event != "delete":
        # A rename overtakes the pushes in Gitea's queue. In that order, the old branch would seem to exist.
        return no_repeats_and_the_right_end(project, ref, direct, ours)
    if [each for each in ours if not each.is_reconstructed] != direct:
        return "the bodies or their order differ"
    unreported = [("push", project.unreported[ref])] if ref in project.unreported else []
    if [(each.event, each.value) for each in ours if each.is_reconstructed] != unreported:
        return f"the additions are not {unreported}"
    return None


def no_repeats_and_the_right_end(project: Project, ref: str, direct: list[Webhook], ours: list[Webhook]) -> str | None:
    def commits(webhooks: list[Webhook], *events: str) -> list[str]:
        """Gitea names an annotated tag by either its object or its commit."""
        values = [each.value for each in webhooks if each.event in events]
        return [project.peel(value) if ref.startswith("refs/tags/") and value != ZERO else value for value in values]

    if any(ours.count(each) > direct.count(each) for each in ours if not each.is_reconstructed):
        return "a webhook is repeated, or is neither Gitea's nor marked"
    for event in ("create", "delete"):
        if sum(each.event == event for each in ours) > sum(each.event == event for each in direct):
            return f"a {event} event has two ids"
    unreported = [project.unreported[ref]] if ref in project.unreported else []
    pushed = unreported + commits(direct, "push")
    received = commits(ours, "push")
    if not Counter(received) <= Counter(pushed):
        return "a push has two ids"
    # Late webhooks do not show the order of a tag's values, nor that of a branch that returns to a value.
    has_known_order = ref.startswith("refs/heads/") and len(set(pushed)) == len(pushed)
    if has_known_order and received != sorted(received, key=pushed.index):
        return "a push follows a newer one"
    if [ZERO, *commits(ours, "push", "delete")][-1] != project.refs().get(ref, ZERO):
        return "it ends at another value than in Gitea"
    return None


def compare(site: Site, plan: list[actions.Action], with_repository_hooks: bool = False) -> None:
    site.connect(site.follower.surehook.port, with_repository_hooks=with_repository_hooks)
    # Until a first webhook arrives, surehook waits for none.
    site.forge.post("orgs/acme/repos", {"name": "empty"})
    wait_for("a webhook", lambda: site.follower.surehook("forge", "show", "acme")["last_hook_at"])
    for action in plan:
        site.perform(action)
    site.flush()
    site.assert_agreement(same_webhooks)
    site.assert_no_alert()


@pytest.mark.differential
def test_a_few_actions_send_giteas_own_webhooks(tmp_path: Path) -> None:
    plan = [actions.push_stack, actions.repeat_tag, actions.publish_release, actions.use_temporary_branch]
    with start(tmp_path, ["public"]) as site:
        compare(site, [*plan, actions.push_many_commits])


@pytest.mark.differential
def test_an_internal_address_and_a_second_hook_change_nothing(tmp_path: Path) -> None:
    plan = [actions.move_tag_with_main] * 4 + [actions.publish_release, actions.merge_pull_request]
    with start(tmp_path, ["public"], public_host="localhost") as site:
        compare(site, plan, with_repository_hooks=True)


@pytest.mark.differential_long
def test_every_kind_of_action_sends_giteas_own_webhooks(tmp_path: Path) -> None:
    with start(tmp_path, ["public", "private"]) as site:
        # At the start, the deleted branches are nearly all of the repository's refs.
        compare(site, [actions.delete_many_branches, *actions.plan(site.rng, ACTIONS)])


@pytest.mark.differential_long
def test_lost_webhooks_and_kills_repeat_no_update_and_lose_no_ref(tmp_path: Path) -> None:
    with start(tmp_path, ["public", "private"]) as site, lossy.link_to(site.follower.surehook.port, SEED) as link:
        site.requests["at surehook"] = link.forwarded
        site.connect(link.server_port, "--interval=10s")
        for number, action in enumerate(actions.plan(site.rng, ACTIONS), 1):
            if number % ACTIONS_PER_KILL == 0:
                with site.follower.killed():
                    site.perform(action)
            else:
                site.perform(action)
        site.flush()
        link.flush()
        print(dict(link.fates))
        site.assert_agreement(no_repeats_and_the_right_end)
        marks = {Webhook.read(request).is_reconstructed for request in site.requests["through surehook"]}
        assert marks == {True, False}
