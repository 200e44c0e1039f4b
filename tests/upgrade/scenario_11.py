"""The part of the scenario that is written against 0.11.0. `scenario` describes its steps."""

import json
from datetime import UTC, datetime
from functools import partial

from installation import Installation, concurrently
from scenario_1 import SECRET, add_endpoint
from scenario_2 import wait_for_push
from scenario_3 import create_upstream, push_hosted, report
from scenario_7 import wait_for_build
from scenario_10 import wait_for_deadline

CONTENTS = ()
PUSHES = 1
# The hosted repository whose endpoints have only --expect-status, and the followed one whose head has no build.
PLAIN, UNBUILT = "ci/plain", "trial/unbuilt"
# The endpoints of PLAIN. The first has no URL.
CHECKING = ("watching", "expecting", "retaining")
# Their templates use `safe`: on an event's data, on their own text, and in the URL.
TRUSTING = ("trusting-data", "trusting-block", "trusting-url")
UNBUILT_HEAD = f"unbuilt_heads JOIN repositories USING (repository_id) WHERE name = '{UNBUILT}'"
# Every cluster has this role. It gets one table, and one partition of another.
READER = "pg_monitor"
GRANTS = f"""
GRANT SELECT ON outbox_attempts TO {READER};
SELECT format('GRANT SELECT ON %s TO {READER}', min(inhrelid::regclass::text))
  FROM pg_inherits WHERE inhparent = 'outbox_deliveries'::regclass \\gexec
SELECT outbox_ensure_partitions();
"""
# An upgrade from 0.5.0 or earlier leaves these.
RETAINED_SETTINGS = """
UPDATE endpoints SET retained_settings = '{"template_safe": "all"}' WHERE name = 'trusting-data';
UPDATE endpoints
   SET retained_settings = '{"not_found": "reject", "expect_pull_requests": "none", "expect_build_per": "commit"}'
 WHERE name = 'retaining';
UPDATE forges SET retained_settings = '{"push_body_from": "mirror", "clone_url_from": "connection"}'
 WHERE name = 'installed';
"""
# These values would take a pipeline in a fork, workflows with path filters, and published releases.
RARE_ROWS = f"""
UPDATE expected_builds SET is_built_in_fork = true, has_awaited_merge = true
 WHERE ref LIKE 'refs/pull/%' AND state = 'dismissed';
UPDATE expected_builds SET is_untriggered = true, has_release = true WHERE ref = 'refs/heads/doubtful';
UPDATE build_endings SET reason = 'conflict' WHERE reason = 'closed';
UPDATE pull_request_changes SET listed_paths = '{{notes/é.md}}', excluded_workflows = '{{7}}'
 WHERE created_at = (SELECT max(created_at) FROM pull_request_changes);
UPDATE status_origins SET is_release = true, trigger = 'manual' WHERE NOT is_from_base AND start_failure IS NULL;
INSERT INTO build_precedents (repository_id, kind, family, context)
SELECT repository_id, kind, '', 'ci/test' FROM repositories, unnest('{{release, late_release}}'::text[]) AS kind
 WHERE name = '{PLAIN}';
"""
# The earlier scenarios add some of these.
REQUIRED_ROWS = (
    "expected_builds WHERE is_built_in_fork",
    "expected_builds WHERE has_release",
    "build_endings WHERE reason = 'conflict'",
    "pull_request_changes WHERE listed_paths IS NOT NULL",
    "status_origins WHERE is_release",
    f"{UNBUILT_HEAD} AND unbuilt_heads.state = 'missing'",
    "outbox_partition_grants WHERE is_copy",
    "outbox_partition_grants WHERE NOT is_copy",
    "outbox_idempotency_keys",
    "endpoints WHERE disabled_at IS NOT NULL AND state = 'paused'",
    "outbox_status WHERE endpoint_name = 'selected' AND status = 'pending'",
)


def is_release(site: Installation) -> bool:
    """Only 0.11.0 can store the settings that 0.12.0 converts."""
    return site.run(site.binary, "--version").split()[1] == "0.11.0"


def publish_note(site: Installation, number: int) -> str:
    """Returns the event's id. Unless they are escaped, its strings add fields to a body."""
    payload = json.dumps({"data": json.dumps({"added": number}), "text": f'{number}", "added": "yes'})
    return site.sql(f"SELECT outbox_publish('Noted', 'note-11', '{payload}', idempotency_key => 'note-{number}')")


def serve(site: Installation, address: str) -> None:
    concurrently(partial(add_plain_checks, site, address), partial(add_unbuilt_head, site))
    add_trusting_templates(site)
    site.sql(GRANTS)


def add_plain_checks(site: Installation, address: str) -> None:
    """Two endpoints have the defaults of --expect-status, and one has those of the early releases."""
    site.cli(f"repo create {PLAIN}")
    site.cli(f"endpoint add watching --repo {PLAIN}* --expect-status *")
    add_endpoint(site, "expecting", f"--repo {PLAIN} --expect-status *")
    early_defaults = "--not-found reject --expect-pull-requests none --expect-build-per commit"
    add_endpoint(site, "retaining", f"--repo {PLAIN} --expect-status ci/* {early_defaults}")
    wait_for_deadline(site, "retaining")

    commit = push_hosted(site, address, PLAIN, "main")
    wait_for_push(site, commit)
    report(site, address, PLAIN, commit, "success")
    for name in CHECKING:
        wait_for_build(site, name, commit, "finished")


def add_unbuilt_head(site: Installation) -> None:
    """A check finds that yesterday's push has no build, although the one before it has."""
    forge = site.receiver.forge
    yesterday = datetime.fromtimestamp(forge.time() - 24 * 3600, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    create_upstream(site, UNBUILT, is_empty=True, is_visible=False, created_at="2001-01-01T00:00:00Z")
    built, head = (site.push(site.root / f"{UNBUILT}.git", "main", f"work-{UNBUILT}", date=yesterday) for _ in range(2))
    with forge.edit() as state:
        state["statuses"][built] = [{"id": 1, "state": "success", "status": "success", "context": "ci/test"}]
    forge.update(UNBUILT, is_visible=True, pushed_at=yesterday, updated_at=yesterday)
    site.cli("forge sync trial")
    site.attempt(*site.command("endpoint test trial-builds"))
    site.wait_for_rows(1, f"{UNBUILT_HEAD} AND head_sha = '{head}' AND unbuilt_heads.state = 'missing'")
    site.credentials["unbuilt head"] = head


def add_trusting_templates(site: Installation) -> None:
    """Each endpoint has a published delivery, and is then paused."""
    options = f"--aggregate note-11 {'--template-safe all' if is_release(site) else ''}"
    add_endpoint(site, "trusting-data", options + ' --template {"note":{{data|safe}}}')
    (site.root / "template").write_text('{% set note %}{"text": "{{ text }}"}{% endset %}{"note": {{ note | safe }}}')
    add_endpoint(site, "trusting-block", f"{options} --template-file template")
    url = site.receiver.url + "/trusting-url/{{'team%2Fapp'|safe}}"
    site.cli(f"endpoint add trusting-url --url {url} --secret {SECRET} --allow-private {options}")

    site.credentials["noted event"] = publish_note(site, 1)
    site.wait_for_rows(len(TRUSTING), f"outbox_status WHERE endpoint_name IN {TRUSTING} AND status = 'published'")
    for name in TRUSTING:
        site.cli(f"endpoint pause {name}")
    publish_note(site, 2)
    site.wait_for_rows(len(TRUSTING), f"outbox_status WHERE endpoint_name IN {TRUSTING} AND status = 'pending'")


def leave_pending(site: Installation) -> None:
    if is_release(site):
        site.sql(RETAINED_SETTINGS)
    site.sql(RARE_ROWS)
    for source in REQUIRED_ROWS:
        assert site.sql(f"SELECT EXISTS (SELECT FROM {source})") == "t", source


def finish(_site: Installation) -> None:
    pass


def inspect(site: Installation) -> dict[str, object]:
    lines = [f"endpoint show {name}" for name in (*CHECKING, *TRUSTING)]
    lines.append(f"build list --repo {PLAIN}")
    return {line: site.cli(line) for line in lines}


def relocate(_site: Installation, _old_root: str) -> None:
    pass


def resume(site: Installation, _address: str) -> None:
    for name in TRUSTING:
        site.cli(f"endpoint resume {name}")


def operate(_site: Installation, _address: str) -> None:
    pass


def operate_offline(_site: Installation) -> None:
    pass
