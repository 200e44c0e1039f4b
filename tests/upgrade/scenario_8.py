"""The part of the scenario that is written against 0.8.0. `scenario` describes its steps."""

from functools import partial

from installation import Installation, concurrently
from scenario_1 import add_endpoint, git_url
from scenario_2 import page_status, wait_for_push
from scenario_3 import create_upstream, push_hosted, report
from scenario_7 import wait_for_build

CONTENTS = ("trial",)
PUSHES = 3
# The hosted repository whose CI also builds documentation.
DOCUMENTED = "ci/documented"
RESULTS = ("failed", "passed", "cancelled", "covered", "superseded", "no_build", "unconfirmed", "waiting")
# These values would take a resumed copy, a forge that moves a pull request, and two branches at one commit.
RARE_ROWS = """
UPDATE surehook_installation SET pause_id = gen_random_uuid(), resumed_at = now();
UPDATE pull_request_changes SET is_retargeted = true
 WHERE created_at = (SELECT min(created_at) FROM pull_request_changes);
UPDATE build_endings SET reason = 'doubtful_build'
 WHERE (endpoint_id, event_id) IN (SELECT endpoint_id, event_id FROM expected_builds WHERE ref = 'refs/heads/doubtful');
"""


def push_documentation(site: Installation, address: str) -> str:
    work = site.root / f"work-{DOCUMENTED}"
    with open(work / "README.md", "a") as file:
        file.write("line\n")
    site.run("git", "add", ".", cwd=work)
    site.run("git", "commit", "-m", "Extend the README", cwd=work)
    site.run("git", "push", git_url(site, address, DOCUMENTED, "admin"), "HEAD:refs/heads/main", cwd=work)
    return site.run("git", "rev-parse", "HEAD", cwd=work)


def serve(site: Installation, address: str) -> None:
    concurrently(partial(add_documentation_builds, site, address), partial(add_checked_forge, site))


def add_documentation_builds(site: Installation, address: str) -> None:
    """The build of the code fails, that of the documentation passes, and another branch gets none."""
    site.cli(f"repo create {DOCUMENTED}")
    builds = "--expect-within 1h --expect-status ci/* --expect-builds usual"
    add_endpoint(site, "documented", f"--repo {DOCUMENTED} {builds}")
    site.wait_for_rows(1, "build_checks JOIN endpoints ON endpoint_id = ANY (endpoint_ids) WHERE name = 'documented'")

    def build(commit: str, state: str) -> None:
        wait_for_push(site, commit)
        report(site, address, DOCUMENTED, commit, state)
        wait_for_build(site, "documented", commit, "finished")

    build(push_hosted(site, address, DOCUMENTED, "main"), "failure")
    build(push_documentation(site, address), "success")
    site.wait_for_rows(1, "build_precedents WHERE kind = 'documentation'")

    unbuilt = push_hosted(site, address, DOCUMENTED, "doubtful")
    site.cli("endpoint set documented --expect-within 1s")
    wait_for_build(site, "documented", unbuilt, "dismissed")


def add_checked_forge(site: Installation) -> None:
    create_upstream(site, "trial/app")
    head = site.run("git", "-C", "trial/app.git", "rev-parse", "main")
    with site.receiver.forge.edit() as state:
        state["statuses"][head] = [{"id": 1, "state": "success", "status": "success", "context": "ci/test"}]
    access = f"--url {site.receiver.url} --token-file forge-token --interval 1h"
    site.cli(f"forge add trial --kind gitea --org trial {access} --check-builds")


def leave_pending(_site: Installation) -> None:
    pass


def finish(site: Installation) -> None:
    site.sql(RARE_ROWS)


def inspect(site: Installation) -> dict[str, object]:
    lines = ["endpoint show documented", "endpoint show trial-builds", "forge show trial"]
    lines += [f"build list --repo {DOCUMENTED} --state {result}" for result in RESULTS]
    return {line: site.cli(line) for line in lines}


def relocate(_site: Installation, _old_root: str) -> None:
    pass


def resume(_site: Installation, _address: str) -> None:
    pass


def operate(site: Installation, address: str) -> None:
    assert page_status(address, "builds?state=failed", site.credentials["session"]) == 200


def operate_offline(_site: Installation) -> None:
    pass
