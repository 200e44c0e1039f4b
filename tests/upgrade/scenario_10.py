"""The part of the scenario that is written against 0.10.0. `scenario` describes its steps."""

import json
from functools import partial

from installation import Installation, concurrently, wait_for
from scenario_1 import SECRET, add_endpoint, git_url
from scenario_2 import api, page_status, wait_for_push
from scenario_3 import create_upstream, push_hosted, push_upstream, status_api
from scenario_7 import wait_for_build

CONTENTS = ()
PUSHES = 11
# The hosted repository with two workflows, and the followed one whose run executed nothing.
WORKFLOWS, UNSTARTED = "ci/workflows", "installed/unstarted"
# The first workflow keeps running, and the second stops.
LINT, TESTS = "Lint / lint (push)", "Tests / test (push)"
# The contexts of two unrecognized CI servers. An operator has accepted the first.
ACCEPTED, UNRECOGNIZED = "nightly", "homemade"
# A workflow has stopped if it misses three updates after twenty runs.
REGULAR_RUNS, MISSES_TO_STOP = 20, 3
# These endpoints get the pushes to RENDERED. The first has a URL template, and the second a forge's format.
RENDERED, RENDERING = "ci/rendered", ("addressed", "imitating")
FOLLOW_UPS = "outbox_status WHERE endpoint_name = 'chat' AND event_type = 'surehook.alert.follow_up'"
RECORD = "build_records JOIN endpoints USING (endpoint_id) WHERE name = 'workflows'"
STOP_ALERT = "alerts WHERE kind = 'workflow_stopped' AND resolved_at IS NULL"
# A build that lacks a workflow is recorded at the deadline that it had at its last survey.
HASTEN_SURVEYS = """
UPDATE expected_builds SET survey_due_at = now()
 WHERE survey_due_at > now() AND endpoint_id = (SELECT endpoint_id FROM endpoints WHERE name = 'workflows');
"""
# A follow-up waits for a minute after the last message about builds. This makes that minute pass.
END_PAUSE = """
BEGIN;
SELECT FROM pg_advisory_xact_lock(hashtext('surehook.alerts'));
UPDATE alert_pages SET opened_at = least(opened_at, now() - interval '1 minute') WHERE kind = 'build_missing';
UPDATE alert_pages SET builds = jsonb_set(builds, '{followed_up_at}', to_jsonb(now() - interval '1 minute'))
 WHERE (builds ->> 'followed_up_at')::timestamptz > now() - interval '1 minute';
COMMIT;
"""
# These values would take a pull request with a conflict, one build for a branch and its pull request, and a failed
# summary of history that is older than every stored event.
RARE_ROWS = f"""
UPDATE expected_builds SET has_conflict = true WHERE ref LIKE 'refs/pull/%' AND state = 'dismissed';
INSERT INTO build_precedents (repository_id, kind, family, context)
SELECT repository_id, 'branch_with_pull_request', '', lower('{LINT}') FROM repositories WHERE name = '{WORKFLOWS}';
UPDATE outbox_retention SET unsummarized_until = now() - interval '10 years';
"""
NEW_KINDS_OF_ROWS = (
    "status_origins WHERE is_from_base",
    "status_origins WHERE start_failure = 'startup'",
    "build_records WHERE has_stopped_workflow",
    "build_excuses WHERE lone_builds > 0",
    "missed_build_keys WHERE unrecognized_contexts <> '{}'",
    "expected_builds WHERE has_conflict",
    "expected_builds WHERE deciding_status_id IS NOT NULL",
    "seen_build_counts",
    "alerts WHERE title IS NOT NULL",
    "alert_pages WHERE builds ->> 'followed_up_at' IS NOT NULL",
    "outbox_kept_events",
    "outbox_retention WHERE num_nulls(events_read_until, attempts_read_until, unsummarized_until) = 0",
)


def report_success(site: Installation, address: str, commit: str, *contexts: str) -> None:
    for context in contexts:
        status_api(site, address, f"repos/{WORKFLOWS}/statuses/{commit}", {"state": "success", "context": context})


def push_and_report(site: Installation, address: str, *contexts: str) -> str:
    """Pushes a commit to the main branch of WORKFLOWS, and reports that it has passed in these contexts."""
    commit = push_hosted(site, address, WORKFLOWS, "main")
    wait_for_push(site, commit)
    report_success(site, address, commit, *contexts)
    return commit


def wait_without_pause(site: Installation, source: str) -> None:
    """Waits for a row that a follow-up causes."""
    wait_for(f"a row in {source}", lambda: site.sql(f"{END_PAUSE} SELECT EXISTS (SELECT FROM {source})") == "t")


def pages_with(commit: str, result: str) -> str:
    """The pages whose build of this commit was last reported with this result."""
    return f"""alert_pages WHERE builds -> 'listed' @> '[{json.dumps({"commit": commit, "result": result})}]'"""


def wait_for_deadline(site: Installation, endpoint: str) -> None:
    """The deadline check ignores what an endpoint received before the check knew it."""
    site.wait_for_rows(1, f"build_checks JOIN endpoints ON endpoint_id = ANY (endpoint_ids) WHERE name = '{endpoint}'")


def serve(site: Installation, address: str) -> None:
    add_endpoint(site, "chat", "--alerts --format slack")
    steps = (add_workflows, add_renderings)
    concurrently(*(partial(step, site, address) for step in steps), partial(add_unstarted_run, site))


def add_workflows(site: Installation, address: str) -> None:
    """One of two workflows stops. Two later pushes have only the status of an unrecognized CI server."""
    add_built_history(site, address)
    add_endpoint(site, "workflows", f"--repo {WORKFLOWS} --expect-within 1h --expect-status * --expect-builds usual")
    wait_for_deadline(site, "workflows")

    for _ in range(MISSES_TO_STOP):
        push_and_report(site, address, LINT)
        # The first push starts the record from the branch's history, which must not have a later push yet.
        site.wait_for_rows(1, f"{RECORD} AND summary -> 'usual_ci' -> 'classes' <> '[]'")
    accepted, unrecognized = (push_and_report(site, address, context) for context in (ACCEPTED, UNRECOGNIZED))
    site.credentials["unrecognized commit"] = unrecognized

    site.cli("endpoint set workflows --expect-within 1s")
    for commit in (accepted, unrecognized):
        wait_for_build(site, "workflows", commit, "missing")
    wait_for("the stopped workflow", lambda: site.sql(f"{HASTEN_SURVEYS} SELECT count(*) FROM {STOP_ALERT}") == "1")

    # The page stays open for the other build, so only a follow-up can report the end of this one.
    wait_without_pause(site, pages_with(accepted, "missing"))
    site.cli(f"build dismiss {accepted} --remember")
    wait_without_pause(site, f"{FOLLOW_UPS} AND status = 'published'")


def add_built_history(site: Installation, address: str) -> None:
    """Both workflows have run for the commits of the first push."""
    work = f"work-{WORKFLOWS}"
    site.cli(f"repo create {WORKFLOWS}")
    site.run("git", "init", work)
    for number in range(REGULAR_RUNS):
        site.run("git", "-C", work, "commit", "--allow-empty", "-m", f"Change {number}")
    site.run("git", "-C", work, "push", git_url(site, address, WORKFLOWS, "admin"), "HEAD:refs/heads/main")

    commits = site.run("git", "-C", work, "rev-list", "--reverse", "HEAD").split()
    wait_for_push(site, commits[-1])
    for commit in commits:
        report_success(site, address, commit, LINT, TESTS)


def add_unstarted_run(site: Installation) -> None:
    """A push has a run that failed at its start, and a passed one whose workflow comes from the base branch."""
    create_upstream(site, UNSTARTED, is_empty=True)
    site.cli("forge sync installed")
    add_endpoint(site, "unstarted", f"--repo {UNSTARTED} --expect-within 1h --expect-status ci/*")
    wait_for_deadline(site, "unstarted")

    commit = site.credentials["unstarted commit"] = push_upstream(site, UNSTARTED)
    runs = ((801, "ci/test", "push", "startup_failure"), (802, "labeler", "pull_request_target", "success"))
    with site.receiver.forge.edit() as state:
        state.setdefault("workflow_runs", {})[commit] = [workflow_run(*run) for run in runs]
        job = {"id": 803, "name": "label", "conclusion": "success", "check_suite": {"id": 802}}
        state.setdefault("check_runs", {})[commit] = [job | {"app": {"slug": "github-actions"}}]
    site.cli(f"repo fetch {UNSTARTED}")
    wait_for_push(site, commit)

    site.cli("endpoint set unstarted --expect-within 1s")
    wait_for_build(site, "unstarted", commit, "missing")


def workflow_run(number: int, name: str, event: str, conclusion: str) -> dict[str, object]:
    ids = dict.fromkeys(("id", "check_suite_id", "workflow_id"), number)
    return ids | {"name": name, "event": event, "conclusion": conclusion, "head_branch": "main"}


def add_renderings(site: Installation, address: str) -> None:
    """Each endpoint gets a published delivery, a dead letter and two pending deliveries."""
    site.cli(f"repo create {RENDERED}")
    options = f"--repo {RENDERED} --max-attempts 1"
    url = site.receiver.url + "/addressed/{{ref_name}}?token=url-token&at={{after}}"
    site.cli(f"endpoint add addressed --url {url} --secret {SECRET} --allow-private {options}")
    add_endpoint(site, "imitating", f"{options} --format github --event-type push")

    # Each has its own branch, because a later push to a ref would outdate it.
    push_hosted(site, address, RENDERED, "published")
    site.wait_for_rows(len(RENDERING), f"outbox_status WHERE endpoint_name IN {RENDERING} AND status = 'published'")
    site.receiver.statuses |= dict.fromkeys(RENDERING, 422)
    push_hosted(site, address, RENDERED, "rejected")
    site.wait_for_rows(len(RENDERING), f"outbox_dlq JOIN endpoints USING (endpoint_id) WHERE name IN {RENDERING}")

    for name in RENDERING:
        site.cli(f"endpoint pause {name}")
        published, rejected = site.receiver.received(name)
        site.credentials |= {f"{name} published request": published, f"{name} rejected request": rejected}
    for _ in range(2):
        wait_for_push(site, push_hosted(site, address, RENDERED, "pending"))


def leave_pending(site: Installation) -> None:
    """The chat is to get a follow-up again."""
    follow_up = site.sql(f"SELECT delivery_id FROM {FOLLOW_UPS} AND status = 'published' LIMIT 1")
    sent = [each for each in site.receiver.received("chat") if each["headers"]["x-webhook-id"] == follow_up]
    site.credentials["follow-up request"] = sent[0]
    site.cli(f"delivery redeliver {follow_up} --force")

    site.sql(RARE_ROWS)
    for source in NEW_KINDS_OF_ROWS:
        assert site.sql(f"SELECT EXISTS (SELECT FROM {source})") == "t", source


def finish(_site: Installation) -> None:
    pass


def inspect(site: Installation) -> dict[str, object]:
    lines = [f"endpoint show {name}" for name in ("workflows", "chat", *RENDERING)]
    lines += [f"build list --repo {name}" for name in (WORKFLOWS, UNSTARTED)]
    lines += [f"{command} list --endpoint {name}" for command in ("delivery", "dlq") for name in RENDERING]
    return {line: site.cli(line) for line in lines}


def relocate(_site: Installation, _old_root: str) -> None:
    pass


def resume(site: Installation, _address: str) -> None:
    for name in RENDERING:
        site.cli(f"endpoint resume {name}")


def operate(site: Installation, address: str) -> None:
    site.outputs.append(("GET /api/v1/statistics", api(site, address, "statistics?range=30d")))
    site.outputs.append(("GET /-/?range=30d", page_status(address, "?range=30d", site.credentials["session"])))
    site.cli(f"build dismiss --endpoint workflows --stopped --repo {WORKFLOWS}")


def operate_offline(_site: Installation) -> None:
    pass
