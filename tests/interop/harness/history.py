"""A fixed series of pushes. The expected values come from git, not from surehook."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .processes import environment, run

ZERO = "0" * 40
# More than any format lists in one payload.
MANY_COMMITS = 130


@dataclass
class Push:
    name: str
    ref: str
    before: str
    after: str
    commit: str | None  # `after` with tags peeled; None for a deletion.

    @property
    def short_ref(self) -> str:
        return self.ref.split("/", 2)[2]

    @property
    def is_tag(self) -> bool:
        return self.ref.startswith("refs/tags/")


class Clone:
    """A working copy that sends each push to all of its remotes."""

    def __init__(self, directory: Path, *remotes: str) -> None:
        self.directory = directory
        self.remotes = remotes
        self.refs: dict[str, str] = {}
        self.time = 1_700_000_000
        directory.mkdir()
        self.git("init", "--initial-branch=main")

    def git(self, *args: str, stdin: str = "") -> str:
        # Author and committer differ in every field, so that a mix-up is visible.
        env = environment(
            GIT_CONFIG_GLOBAL=os.devnull,
            GIT_AUTHOR_NAME="Zoë Author",
            GIT_AUTHOR_EMAIL="author@example.com",
            GIT_AUTHOR_DATE=f"{self.time - 3600} +0530",
            GIT_COMMITTER_NAME="Test Committer",
            GIT_COMMITTER_EMAIL="committer@example.com",
            GIT_COMMITTER_DATE=f"{self.time} -0800",
        )
        return run(["git", *args], cwd=self.directory, env=env, input=stdin)

    def commit(self, message: str, *paths: str) -> None:
        self.time += 60
        for path in paths:
            file = self.directory / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f"{path} at {self.time}\n", encoding="utf-8")
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message", message)

    def commit_many(self, count: int) -> None:
        stream = f"reset refs/heads/main\nfrom {self.git('rev-parse', 'main')}\n"
        for number in range(count):
            self.time += 60
            stream += (
                f"commit refs/heads/main\ncommitter Test Committer <committer@example.com> {self.time} +0000\n"
                f"data <<END\nCommit {number}\nEND\nM 644 inline counter\ndata <<END\n{number}\nEND\n"
            )
        self.git("fast-import", "--quiet", stdin=stream)
        self.git("reset", "--hard")

    def push(self, name: str, ref: str = "refs/heads/main", *, delete: bool = False) -> Push:
        for remote in self.remotes:
            self.git("push", "--force", remote, f":{ref}" if delete else ref)
        after, commit = (ZERO, None) if delete else self.git("rev-parse", ref, f"{ref}^{{commit}}").split()
        before, self.refs[ref] = self.refs.get(ref, ZERO), after
        return Push(name, ref, before, after, commit)


def every_kind_of_push(clone: Clone) -> Iterator[Push]:
    """Makes one push per iteration."""
    clone.commit("Initial commit", "README.md", "old.txt", "moved.txt")
    yield clone.push("first push")

    clone.commit('Add "quotes", <tags> & 日本語\n\nA body with a \\ backslash.', "src/naïve file.c", "README.md")
    clone.git("rm", "old.txt")
    clone.git("mv", "moved.txt", "renamed.txt")
    clone.commit("Remove one file and rename another")
    yield clone.push("update")

    clone.git("switch", "--create", "feature/login")
    clone.commit("Start the feature", "login.c")
    yield clone.push("create branch", "refs/heads/feature/login")

    clone.git("reset", "--hard", "main")
    clone.commit("Restart the feature", "session.c")
    yield clone.push("force", "refs/heads/feature/login")

    clone.git("switch", "main")
    clone.commit("Empty commit")
    clone.git("merge", "--no-commit", "feature/login")
    clone.commit("Merge the feature")
    yield clone.push("merge")
    yield clone.push("delete branch", "refs/heads/feature/login", delete=True)

    clone.git("branch", "release")
    yield clone.push("branch without new commits", "refs/heads/release")
    clone.git("branch", "--force", "release", "main~1")
    yield clone.push("rewind", "refs/heads/release")

    clone.git("tag", "nightly")
    yield clone.push("lightweight tag", "refs/tags/nightly")
    clone.git("tag", "--message", "Version 1.0", "v1.0")
    yield clone.push("annotated tag", "refs/tags/v1.0")
    yield clone.push("delete tag", "refs/tags/nightly", delete=True)

    clone.commit_many(MANY_COMMITS)
    yield clone.push("truncated")
