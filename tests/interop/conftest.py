"""One surehook server per run, and one repository per test."""

import itertools

import pytest
from harness.history import Clone
from harness.installation import create
from harness.surehook import Repository, start

NUMBERS = itertools.count(1)


@pytest.fixture(scope="session")
def surehook(tmp_path_factory):
    with start(tmp_path_factory.mktemp("surehook") / "log") as running:
        yield running


@pytest.fixture
def repository(surehook):
    created = Repository(surehook, f"app{next(NUMBERS)}")
    yield created
    # After a failure, retries must not reach whatever uses the receiver's port next.
    surehook("endpoint", "pause", created.name)


@pytest.fixture
def clone(repository, tmp_path):
    return Clone(tmp_path / "clone", repository.remote)


@pytest.fixture
def installation(tmp_path):
    with create(tmp_path) as created:
        yield created
