"""The reader of triggers against a real Gitea, whose Actions create runs without any runner."""

import os
import random
import secrets
from collections import Counter
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import pytest
from harness import gitea
from harness.workflow_files import DOUBTFUL_TRIGGERS, mixture, with_trigger
from harness.workflow_updates import (
    SENTINEL,
    STEPS,
    Project,
    Step,
    push_commits,
    push_tag,
    rename_file,
    synchronize,
    synchronize_after_target,
)

SETTINGS = """
[actions]
ENABLED = true
[api]
MAX_RESPONSE_ITEMS = 10000
[cron.start_schedule_tasks]
ENABLED = false
[database]
; By default, Gitea drops a run if it has to wait half a second for its database.
SQLITE_TIMEOUT = 180000
SQLITE_JOURNAL_MODE = WAL
"""
WORKFLOWS = 30


@pytest.fixture(scope="module")
def forge(tmp_path_factory: pytest.TempPathFactory) -> Iterator[gitea.Gitea]:
    with gitea.start(tmp_path_factory.mktemp("gitea") / "log", extra_settings=SETTINGS) as running:
        yield running


def play(project: Project, steps: list[Step]) -> Counter[str]:
    """Counts the verdicts, and fails if Gitea contradicts one."""
    for step in steps:
        project.step = step.__name__
        step(project)

    counts, contradictions = compare(project)
    print(f"{project.name}: {len(project.updates)} updates, {dict(sorted(counts.items()))}")
    if contradictions:
        pytest.fail("\n".join(contradictions), pytrace=False)
    return counts


def compare(project: Project) -> tuple[Counter[str], list[str]]:
    """Counts the verdicts, and describes each that Gitea contradicts."""
    counts: Counter[str] = Counter()
    contradictions = []
    runs = project.runs()
    for update in project.updates:
        started = {name for name, ref, commit in runs if (ref, commit) == (update.ref, update.commit)}
        paths = {PurePosixPath(path).name: path for path in update.verdicts}
        for name in started - set(paths):
            contradictions.append(f"{update.step}, {update.question}: Gitea started {name}, which has no verdict")

        for name, path in paths.items():
            verdict = update.verdicts[path]
            if name != SENTINEL:
                counts[verdict] += 1
            if verdict != "unknown" and (verdict == "starts") != (name in started):
                text = project.files[update.commit].get(path)
                contradictions.append(f"{update.step}, {update.question}: Gitea contradicts `{verdict}` for\n{text}")
    return counts, contradictions


def assert_mostly_certain(counts: Counter[str]) -> None:
    assert counts["unknown"] < counts.total() / 10
    assert all(counts[verdict] for verdict in ["starts", "excluded by event", "excluded by refs", "excluded by paths"])


@pytest.mark.triggers
def test_certain_verdicts_are_what_gitea_starts(forge: gitea.Gitea, tmp_path: Path) -> None:
    rng = random.Random(1)
    project = Project(forge, tmp_path / "short", mixture(rng, WORKFLOWS), rng)
    assert_mostly_certain(play(project, [push_commits, rename_file, push_tag, synchronize_after_target]))


@pytest.mark.triggers_long
def test_the_same_with_a_new_seed_and_every_kind_of_update(forge: gitea.Gitea, tmp_path: Path) -> None:
    seed = int(os.environ.get("SUREHOOK_SEED") or secrets.randbits(32))
    print(f"SUREHOOK_SEED={seed}")
    rng = random.Random(seed)

    counts: Counter[str] = Counter()
    for number in range(3):
        project = Project(forge, tmp_path / f"long{number}", mixture(rng, WORKFLOWS), rng)
        counts += play(project, rng.sample(STEPS, len(STEPS)))
    assert counts.total() >= 1000
    assert_mostly_certain(counts)


@pytest.mark.triggers_long
def test_no_doubtful_trigger_gets_a_wrong_verdict(forge: gitea.Gitea, tmp_path: Path) -> None:
    texts = [with_trigger(on) for on in DOUBTFUL_TRIGGERS]
    counts = play(Project(forge, tmp_path / "doubtful", texts, random.Random(1)), [push_tag, synchronize])
    assert counts["unknown"] and counts["starts"]
