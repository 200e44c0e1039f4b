"""Seeded actions of two developers on a real Gitea, through Git and the API. None waits for a webhook."""

import itertools
import random
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from .gitea import Gitea
from .history import Clone
from .processes import run, wait_for
from .team import Account

# More than surehook's own bodies list.
MANY_COMMITS = 101
# Without webhooks, the deletion of so many refs would need a confirmation.
MANY_BRANCHES = 22


class Project:
    """A repository of the organization `acme`. Each request comes from a random one of the accounts."""

    def __init__(self, forge: Gitea, directory: Path, accounts: list[Account], rng: random.Random) -> None:
        self.name = f"acme/{directory.name}"
        self.git_dir = forge.repositories / f"{self.name}.git"
        self.accounts = accounts
        self.rng = rng
        self.clone = Clone(directory)
        self.numbers = itertools.count(1)
        # The refs that later actions can change, by short name.
        self.branches: dict[str, str] = {}
        self.tags: list[str] = []
        # The first value of each ref whose creation has no push webhook.
        self.unreported: dict[str, str] = {}
        self.former_names: set[str] = set()
        self.main = self.commit(None)
        self.push(f"{self.main}:refs/heads/main")

    def refs(self) -> dict[str, str]:
        """The commit of each branch and tag in Gitea."""
        listing = ["for-each-ref", "--format=%(refname) %(objectname) %(*objectname)", "refs/heads", "refs/tags"]
        lines = run(["git", f"--git-dir={self.git_dir}", *listing]).splitlines()
        return {fields[0]: fields[-1] for fields in map(str.split, lines)}

    def peel(self, value: str) -> str:
        return run(["git", f"--git-dir={self.git_dir}", "rev-parse", f"{value}^{{commit}}"])

    def new_name(self, prefix: str) -> str:
        return f"{prefix}{next(self.numbers)}"

    def commit(self, parent: str | None, count: int = 1, message: str = 'Add "naïve" <code>') -> str:
        """Makes commits that add one file each, and returns the last."""
        stream = "reset refs/scratch\n" + (f"from {parent}\n" if parent else "")
        for _ in range(count):
            self.clone.time += 60
            stream += (
                f"commit refs/scratch\nmark :1\ncommitter Zoë <zoe@example.com> {self.clone.time} +0000\n"
                f"data <<END\n{message}\nEND\nM 644 inline {self.new_name('src/')}\ndata <<END\ntext\nEND\n\n"
            )
        return self.clone.git("fast-import", "--quiet", "--force", stdin=f"{stream}get-mark :1\n")

    def push(self, *refspecs: str) -> None:
        self.clone.git("push", "--force", self.rng.choice(self.accounts).remote(self.name), *refspecs)

    def push_branches(self, commits: dict[str, str]) -> None:
        self.push(*(f"{commit}:refs/heads/{name}" for name, commit in commits.items()))
        self.branches |= commits

    def push_main(self, commit: str) -> None:
        self.push(f"{commit}:refs/heads/main")
        self.main = commit

    def fetch_main(self) -> None:
        self.clone.git("fetch", "--no-tags", self.accounts[0].remote(self.name), "main")
        self.main = self.clone.git("rev-parse", "FETCH_HEAD")

    def request(self, method: str, path: str, body: Any = None) -> Any:
        return self.rng.choice(self.accounts).request(method, f"repos/{self.name}/{path}", body)

    def some_branch(self) -> str:
        if not self.branches:
            create_branch(self)
        return self.rng.choice(list(self.branches))

    def some_tag(self) -> str:
        if not self.tags:
            push_tag(self)
        return self.rng.choice(self.tags)


Action = Callable[[Project], None]
ALL: list[Action] = []


def action(function: Action) -> Action:
    ALL.append(function)
    return function


@action
def push_commits(project: Project) -> None:
    project.push_main(project.commit(project.main, project.rng.choice([1, 2, 7])))


@action
def push_many_commits(project: Project) -> None:
    project.push_main(project.commit(project.main, MANY_COMMITS))


@action
def push_quickly(project: Project) -> None:
    for message in ("Add code", "Fix it", "Reformat [skip ci]"):
        project.push_main(project.commit(project.main, message=message))


@action
def create_branch(project: Project) -> None:
    project.push_branches({project.new_name("topic/"): project.commit(project.main)})


@action
def push_stack(project: Project) -> None:
    middle = project.commit(project.main)
    commits = [project.main, middle, project.commit(middle)]
    project.push_branches({project.new_name("stack-"): commit for commit in commits})


@action
def rewrite_twice(project: Project) -> None:
    branch = project.some_branch()
    for _ in range(2):
        project.push_branches({branch: project.commit(project.main)})


@action
def push_undo_and_redo(project: Project) -> None:
    branch = project.some_branch()
    old = project.branches[branch]
    new = project.commit(old)
    for commit in (new, old, new):
        project.push_branches({branch: commit})


@action
def delete_branch(project: Project) -> None:
    branch = project.some_branch()
    project.push(f":refs/heads/{branch}")
    del project.branches[branch]


@action
def restore_branch(project: Project) -> None:
    branch = project.some_branch()
    project.request("DELETE", f"branches/{branch}")
    project.push_branches({branch: project.branches[branch]})


@action
def use_temporary_branch(project: Project) -> None:
    branch = project.new_name("try-")
    project.push(f"{project.commit(project.main)}:refs/heads/{branch}")
    project.request("DELETE", f"branches/{branch}")


@action
def create_branch_through_api(project: Project) -> None:
    branch = project.new_name("web-")
    project.request("POST", "branches", {"new_branch_name": branch, "old_ref_name": "main"})
    project.branches[branch] = project.main


@action
def rename_branch(project: Project) -> None:
    old = project.some_branch()
    new = project.new_name("renamed-")
    project.request("PATCH", f"branches/{old}", {"name": new})
    project.branches[new] = project.branches.pop(old)
    project.former_names.add(f"refs/heads/{old}")
    project.unreported[f"refs/heads/{new}"] = project.branches[new]


@action
def edit_through_api(project: Project) -> None:
    project.request("POST", f"contents/{project.new_name('docs/')}", {"content": "YQ=="})
    project.fetch_main()


@action
def merge_pull_request(project: Project) -> None:
    branch = project.new_name("proposal-")
    project.push(f"{project.commit(project.main)}:refs/heads/{branch}")
    number = project.request("POST", "pulls", {"head": branch, "base": "main", "title": branch})["number"]
    options = {"Do": project.rng.choice(["merge", "squash", "rebase"]), "delete_branch_after_merge": True}

    def merge() -> bool:
        # Gitea refuses until it has checked for conflicts. The number of attempts must not advance the generator.
        with suppress(HTTPError):
            project.accounts[0].request("POST", f"repos/{project.name}/pulls/{number}/merge", options)
            return True
        return False

    wait_for("the merge", merge)
    project.fetch_main()


def tag_locally(project: Project, tag: str) -> None:
    annotation = project.rng.choice([[], ["--message=Release"]])
    project.clone.git("tag", "--force", *annotation, tag, project.main)


@action
def push_tag(project: Project) -> None:
    tag = project.new_name("v")
    tag_locally(project, tag)
    project.push(f"refs/tags/{tag}")
    project.tags.append(tag)


@action
def move_tag_with_main(project: Project) -> None:
    tag = project.some_tag()
    project.main = project.commit(project.main)
    tag_locally(project, tag)
    project.push(f"{project.main}:refs/heads/main", f"refs/tags/{tag}")


@action
def repeat_tag(project: Project) -> None:
    tag = project.some_tag()
    project.push(f":refs/tags/{tag}")
    project.push(f"refs/tags/{tag}")


@action
def delete_tag(project: Project) -> None:
    tag = project.some_tag()
    project.push(f":refs/tags/{tag}")
    project.tags.remove(tag)


@action
def tag_through_api(project: Project) -> None:
    tag = project.new_name("api-")
    project.request("POST", "tags", {"tag_name": tag, "target": "main", "message": project.rng.choice(["", "Notes"])})
    if project.rng.random() < 0.5:
        project.request("DELETE", f"tags/{tag}")


@action
def publish_release(project: Project) -> None:
    tag = project.new_name("release-")
    project.request("POST", "releases", {"tag_name": tag, "target_commitish": "main", "name": tag})


def delete_many_branches(project: Project) -> None:
    refs = [project.new_name("refs/heads/merged-") for _ in range(MANY_BRANCHES)]
    project.push(*(f"{project.main}:{ref}" for ref in refs))
    project.push(*(f":{ref}" for ref in refs))


def plan(rng: random.Random, count: int) -> list[Action]:
    """Every kind equally often, in a random order."""
    actions = list(itertools.islice(itertools.cycle(ALL), count))
    rng.shuffle(actions)
    return actions
