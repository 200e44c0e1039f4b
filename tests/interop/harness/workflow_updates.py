"""Draws updates of a repository with workflows in a real Gitea, and records the reader's verdicts and Gitea's runs."""

import itertools
import json
import random
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from . import workflow_files
from .gitea import USER, Gitea
from .history import Clone
from .processes import installed, run, wait_for
from .workflow_files import JOBS, LASTING_BRANCHES, NEW_BRANCHES, NEW_TAGS, PATHS

# Every update starts it. Gitea creates an update's runs in the order of their files, so this one is the last.
SENTINEL = "zz-sentinel.yml"
# Gitea must read only the first directory of each.
LAYOUTS = [[".gitea/workflows", ".github/workflows"], [".github/workflows"], [".gitea/workflows"]]
FILE_NAMES = ["{}.yml", "{}.yml", "{}.yaml", "team/{}.yml"]

# Contents by path.
Files = dict[str, str]


@dataclass
class Update:
    # The name of the step that made it.
    step: str
    # A branch, a tag, or the head of a pull request.
    ref: str
    commit: str
    # What the reader was asked, and its verdict for each workflow by path.
    question: dict[str, Any]
    verdicts: dict[str, str]


@dataclass
class PullRequest:
    ref: str
    target: str


class Project:
    """A repository with one workflow for each of `texts`."""

    def __init__(self, forge: Gitea, directory: Path, texts: list[str], rng: random.Random) -> None:
        self.forge = forge
        self.name = directory.name
        self.rng = rng
        self.numbers = itertools.count(1)
        self.clone = Clone(directory)
        self.clone.git("config", "surehook.repositoryId", str(uuid.UUID(int=0)))

        self.files: dict[str, Files] = {}
        # By source branch.
        self.pull_requests: dict[str, PullRequest] = {}
        self.updates: list[Update] = []
        self.step = "first push"

        # Gitea parses the default branch's workflows again for every run, which is slow. So that branch has none.
        forge.post("user/repos", {"name": self.name, "default_branch": "start"})
        files = {path: self.new_content() for path in PATHS}
        root = self.commit([], files)
        for branch in ["start", *LASTING_BRANCHES]:
            self.send(f"refs/heads/{branch}", root)
        self.branches = dict.fromkeys(LASTING_BRANCHES, root)

        used, *unused = rng.choice(LAYOUTS)
        self.workflows = [f"{used}/{rng.choice(FILE_NAMES).format(number)}" for number in range(len(texts))]
        ignored = [f"{used}/old.yml.off", *(f"{other}/ignored.yml" for other in unused)]
        unfiltered = dict.fromkeys([f"{used}/{SENTINEL}", *ignored], f"on: [push, pull_request]\n{JOBS}")
        first = self.commit([root], files | unfiltered | dict(zip(self.workflows, texts, strict=True)))
        for branch in LASTING_BRANCHES:
            self.push_branch(branch, first)

    def new_content(self) -> str:
        """Git takes no two of these for a rename."""
        return self.rng.randbytes(20).hex() + "\n"

    def new_name(self, forms: list[str]) -> str:
        return self.rng.choice(forms).format(next(self.numbers))

    def commit(self, parents: list[str], files: Files) -> str:
        self.clone.time += 60
        stream = f"reset refs/scratch\ncommit refs/scratch\nmark :1\ncommitter Ann <ann@example.com> {self.clone.time}"
        stream += " +0000\ndata <<END\nChange\nEND\n"
        stream += "".join(f"{word} {parent}\n" for word, parent in zip(["from", "merge"], parents, strict=False))
        stream += "deleteall\n"
        stream += "".join(f"M 644 inline {path}\ndata <<END\n{text}END\n" for path, text in files.items())
        commit = self.clone.git("fast-import", "--quiet", "--force", stdin=f"{stream}\nget-mark :1\n")
        self.files[commit] = files
        return commit

    def edit(self, parent: str, commits: int = 1) -> str:
        """Adds commits that write one or two files each, and returns the last."""
        for _ in range(commits):
            written = {path: self.new_content() for path in self.rng.sample(PATHS, self.rng.choice([1, 1, 2]))}
            parent = self.commit([parent], self.files[parent] | written)
        return parent

    def send(self, ref: str, value: str) -> None:
        """The clone's refs stay equal to Gitea's, as a mirror's do."""
        self.clone.git("update-ref", ref, value)
        self.clone.git("push", "--force", self.forge.remote(self.name), ref)

    def push_branch(self, branch: str, commit: str) -> None:
        ref = f"refs/heads/{branch}"
        self.send(ref, commit)
        self.record(ref, commit, {"event": "push", "ref": ref, "before": self.branches.get(branch), "after": commit})
        self.branches[branch] = commit
        if branch in self.pull_requests:
            self.record_pull_request(branch)

    def record_pull_request(self, branch: str) -> None:
        request, head = self.pull_requests[branch], self.branches[branch]
        self.record(request.ref, head, {"event": "pull_request", "target": request.target, "head": head})

    def record(self, ref: str, commit: str, question: dict[str, Any]) -> None:
        """Waits, because Gitea reads the ref again when it handles the update."""
        judge = [installed("judge_triggers"), "gitea", self.clone.directory / ".git"]
        verdicts = json.loads(run(judge, input=json.dumps(question)))
        assert verdicts is not None, f"the reader found no workflows for {question}"
        self.updates.append(Update(self.step, ref, commit, question, verdicts))
        self.wait_for_sentinel(ref, commit)

    def wait_for_sentinel(self, ref: str, commit: str) -> None:
        wait_for(f"the sentinel's run for {ref}", lambda: (SENTINEL, ref, commit) in self.runs(commit), pause_s=0.3)

    def runs(self, commit: str = "") -> set[tuple[str, str, str]]:
        """The file's name, the ref and the commit of each run."""
        listing = self.forge.request("GET", f"repos/{USER}/{self.name}/actions/runs?limit=10000&head_sha={commit}")
        runs = set()
        for one in listing["workflow_runs"]:
            file, _, ref = one["path"].partition("@")
            runs.add((PurePosixPath(file).name, ref, one["head_sha"]))
        return runs

    def some_branch(self) -> tuple[str, str]:
        """Its name and its commit."""
        return self.rng.choice(list(self.branches.items()))

    def some_pull_request(self) -> tuple[str, str]:
        """Its source and its target."""
        if not self.pull_requests:
            open_pull_request(self)
        branch = self.rng.choice(list(self.pull_requests))
        return branch, self.pull_requests[branch].target

    def some_file(self, commit: str) -> str:
        return self.rng.choice([path for path in PATHS if path in self.files[commit]])


def push_commit(project: Project) -> None:
    branch, head = project.some_branch()
    project.push_branch(branch, project.edit(head))


def push_commits(project: Project) -> None:
    branch, head = project.some_branch()
    project.push_branch(branch, project.edit(head, 3))


def push_reverted_change(project: Project) -> None:
    branch, head = project.some_branch()
    reverted = project.commit([project.edit(head)], project.files[head])
    project.push_branch(branch, project.edit(reverted))


def push_merge(project: Project) -> None:
    branch, head = project.some_branch()
    side = project.edit(head, 2)
    project.push_branch(branch, project.commit([head, side], project.files[side]))


def rename_file(project: Project) -> None:
    branch, head = project.some_branch()
    files = dict(project.files[head])
    new_path = project.new_name(["docs/moved-{}.md", "src/lib/moved-{}.c", "moved-{}"])
    files[new_path] = files.pop(project.some_file(head))
    project.push_branch(branch, project.commit([head], files))


def delete_file(project: Project) -> None:
    branch, head = project.some_branch()
    files = dict(project.files[head])
    del files[project.some_file(head)]
    project.push_branch(branch, project.commit([head], files))


def create_branch(project: Project) -> None:
    _, start = project.some_branch()
    project.push_branch(project.new_name(NEW_BRANCHES), project.edit(start, project.rng.choice([0, 1, 2])))


def force_push(project: Project) -> None:
    branch, head = project.some_branch()
    project.push_branch(branch, project.edit(head))
    project.push_branch(branch, project.edit(head))


def push_tag(project: Project) -> None:
    _, commit = project.some_branch()
    tag = project.new_name(NEW_TAGS)
    ref = f"refs/tags/{tag}"
    project.clone.git("tag", *project.rng.choice([[], ["--message=Release"]]), tag, commit)
    value = project.clone.git("rev-parse", ref)
    project.send(ref, value)
    project.record(ref, commit, {"event": "push", "ref": ref, "after": value})


def open_pull_request(project: Project) -> None:
    branch, target = project.new_name(NEW_BRANCHES), project.rng.choice(LASTING_BRANCHES)
    project.push_branch(branch, project.edit(project.branches[target], project.rng.choice([1, 2])))
    if project.rng.random() < 0.5:
        project.push_branch(target, project.edit(project.branches[target]))

    opened = project.forge.post(f"repos/{USER}/{project.name}/pulls", {"head": branch, "base": target, "title": "Add"})
    project.pull_requests[branch] = PullRequest(f"refs/pull/{opened['number']}/head", target)
    project.record_pull_request(branch)


def synchronize(project: Project) -> None:
    branch, _ = project.some_pull_request()
    project.push_branch(branch, project.edit(project.branches[branch]))


def synchronize_after_target(project: Project) -> None:
    branch, target = project.some_pull_request()
    project.push_branch(target, project.edit(project.branches[target], 2))
    project.push_branch(branch, project.edit(project.branches[branch]))


def merge_target(project: Project) -> None:
    branch, target = project.some_pull_request()
    project.push_branch(target, project.edit(project.branches[target], 2))
    head, tip = project.branches[branch], project.branches[target]
    base = project.files[project.clone.git("merge-base", head, tip)]
    own = {path: text for path, text in project.files[head].items() if base.get(path) != text}
    project.push_branch(branch, project.commit([head, tip], project.files[tip] | own))


def rebase(project: Project) -> None:
    branch, target = project.some_pull_request()
    project.push_branch(target, project.edit(project.branches[target], 2))
    project.push_branch(branch, project.edit(project.branches[target]))


def edit_workflows(project: Project) -> None:
    """Rewrites one and deletes another, in the source or the target of a pull request, and then synchronizes it."""
    source, target = project.some_pull_request()
    branch = project.rng.choice([source, source, target])
    files = dict(project.files[project.branches[branch]])
    rewritten, deleted = project.rng.sample(project.workflows, 2)
    files[rewritten] = workflow_files.ordinary(project.rng)
    files.pop(deleted, None)

    project.push_branch(branch, project.commit([project.branches[branch]], files))
    if branch == target:
        project.push_branch(source, project.edit(project.branches[source]))


Step = Callable[[Project], None]
STEPS: list[Step] = [
    *[push_commit, push_commits, push_reverted_change, push_merge, rename_file, delete_file],
    *[create_branch, force_push, push_tag, push_tag],
    *[open_pull_request, synchronize, synchronize_after_target, merge_target, rebase, edit_workflows],
]
