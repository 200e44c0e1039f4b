"""Compares the reader of triggers with the runs in observed-runs/, and prints a Markdown table.

`benches/README.md` describes the method. The exit status is 1 if a run contradicts a certain verdict.
"""

import argparse
import json
import lzma
import subprocess
import sys
import tempfile
import uuid
from collections import Counter
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
TARGET = "main"


def git(directory: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", "-C", directory, *arguments], encoding="utf-8").strip()


def create_mirror(mirror: Path, clone: Path) -> None:
    """The mirror borrows the clone's objects, so that its refs can be set without a change to the clone."""
    git(mirror, "init", "--quiet", "--bare")
    git(mirror, "config", "surehook.repositoryId", str(uuid.UUID(int=0)))
    objects = git(clone, "rev-parse", "--path-format=absolute", "--git-path", "objects")
    (mirror / "objects/info/alternates").write_text(f"{objects}\n")


def question_of(update: dict[str, Any], clone: Path, mirror: Path, pushed: set[tuple[str, str]]) -> dict[str, Any]:
    """For a pull request, it also moves the mirror's target branch back to that time."""
    head = update["sha"]
    if update["event"] == "pull_request":
        tip = git(clone, "rev-list", "--first-parent", "--max-count=1", f"--before={update['at']}", TARGET)
        git(mirror, "update-ref", f"refs/heads/{TARGET}", tip)
        return {"event": "pull_request", "target": TARGET, "head": head}

    ancestors = git(clone, "rev-list", "--first-parent", "--skip=1", "--max-count=100", head).split()
    before = next((commit for commit in ancestors if (update["ref"], commit) in pushed), None)
    return {"event": "push", "ref": update["ref"], "before": before, "after": head}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clone", type=Path, help="a clone of the observed repository, with refs/pull/*")
    parser.add_argument("--judge", type=Path, default=HERE.parent / "target/debug/examples/judge_triggers")
    options = parser.parse_args()

    with lzma.open(HERE / "observed-runs/runs.jsonl.xz", "rt") as lines:
        updates = [json.loads(line) for line in lines]
    pushed = {(update["ref"], update["sha"]) for update in updates if update["event"] == "push"}

    # By event and verdict.
    counts: Counter[tuple[str, str]] = Counter()
    wrong: Counter[tuple[str, str]] = Counter()
    with tempfile.TemporaryDirectory() as name:
        mirror = Path(name)
        create_mirror(mirror, options.clone)
        for update in updates:
            question = json.dumps(question_of(update, options.clone, mirror, pushed))
            response = subprocess.check_output([options.judge, "github", mirror], input=question, encoding="utf-8")
            verdicts = dict.fromkeys(update["workflows"], "no verdict") | (json.loads(response) or {})

            for path, verdict in verdicts.items():
                counts[update["event"], verdict] += 1
                if verdict != "unknown" and (verdict == "starts") != (path in update["workflows"]):
                    wrong[update["event"], verdict] += 1
                    print(f"{path}: the runs contradict `{verdict}` for {question}", file=sys.stderr)

    print("| Event | Verdict | Pairs | Wrong |\n|---|---|---|---|")
    for (event, verdict), count in sorted(counts.items()):
        print(f"| {event} | {verdict} | {count:,} | {wrong[event, verdict]} |")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
