"""The checklist of a new installation, completed for each source of events."""

import os
import tempfile
from pathlib import Path

import pytest
from harness import mock_forge
from harness.history import Clone
from harness.processes import run
from harness.surehook import start
from playwright.sync_api import expect
from support import check_page, embedded_database, fill, follow, open_overview, press, see

SOURCES = ["On a forge", "On this machine", "Hosted by surehook", "From your own transactions"]


@pytest.fixture
def surehook(tmp_path, receiver_url):
    """An empty installation."""
    with start(tmp_path / "log") as running:
        yield running


@pytest.fixture
def origin(surehook):
    return f"http://127.0.0.1:{surehook.port}"


@pytest.fixture
def page(new_page, surehook):
    return open_overview(new_page(), surehook("token", "create", "--admin")["token"])


def expect_done(page, steps):
    follow(page, "Overview")
    see(page, "Send your first webhook")
    expect(page.get_by_role("main").get_by_text("Done", exact=True)).to_have_count(steps)


def add_endpoint(page, receiver_url, mode=None):
    follow(page, "Add endpoint")
    if mode:
        page.get_by_role("link", name=mode).click()
    fill(page, "Name", "first")
    fill(page, "URL", f"{receiver_url}/200")
    page.get_by_label("Allow private addresses").check()
    press(page, "Add endpoint")
    see(page, "Endpoint added")
    see(page, "whsec_")


def choose(page, source):
    page.get_by_role("link", name=source).click()
    see(page, "Send your first webhook")
    check_page(page)


def push(directory, remote):
    clone = Clone(directory / "work", remote)
    clone.commit("First", "file")
    run(
        ["env", f"GIT_CONFIG_GLOBAL={os.devnull}", "git", "-C", clone.directory, "push", remote, "HEAD:refs/heads/main"]
    )


def expect_delivered(page):
    expect(page.get_by_role("table", name="Endpoints")).to_contain_text("Healthy")
    expect(page.get_by_text("Send your first webhook")).to_have_count(0)


def test_on_a_forge(page, surehook, receiver_url):
    expect(page.get_by_role("navigation", name="Source of events").locator("strong")).to_have_text(SOURCES)
    choose(page, "On a forge")
    with mock_forge.start("gitea") as mock:
        mock("create", "acme/app")
        follow(page, "Add forge")
        page.get_by_label("Kind").select_option("gitea")
        for label, value in {"URL": mock.url, "Organization": "acme", "Access token": mock.token}.items():
            fill(page, label, value)
        page.get_by_label("Allow private addresses").check()
        press(page, "Add forge")
        see(page, "Add a webhook in the settings of acme")
        check_page(page)
        assert mock.token not in page.content()
        expect_done(page, 1)
        add_endpoint(page, receiver_url, "Send every webhook")
        expect_done(page, 2)
        surehook("repo", "fetch", "acme/app")
        mock("commit", "acme/app", "main")
        surehook("repo", "fetch", "acme/app")
        expect_delivered(page)
        assert surehook("endpoint", "show", "first")["format"] == "gitea"


def test_on_this_machine(page, surehook, receiver_url, tmp_path):
    choose(page, "On this machine")
    see(page, "surehook repo watch")
    with tempfile.TemporaryDirectory(prefix="surehook-watched.", dir="/var/tmp") as directory:
        bare = Path(directory, "app.git")
        run(["git", "init", "--bare", "--quiet", bare])
        surehook("repo", "watch", directory)
        expect_done(page, 1)
        add_endpoint(page, receiver_url)
        expect_done(page, 2)
        push(tmp_path, str(bare))
        expect_delivered(page)


def test_hosted_by_surehook(page, receiver_url, tmp_path):
    choose(page, "Hosted by surehook")
    follow(page, "Add repository")
    fill(page, "Name", "app")
    press(page, "Create repository")
    expect_done(page, 1)
    add_endpoint(page, receiver_url)
    expect_done(page, 2)
    follow(page, "Create token")
    fill(page, "Name", "laptop")
    press(page, "Create token")
    token = page.locator("pre").inner_text()
    expect_done(page, 3)
    remote = page.locator("pre").inner_text().split()[2].strip("'")
    push(tmp_path, remote.replace("//", f"//me:{token}@"))
    expect_delivered(page)


def test_from_your_own_transactions(page, surehook, receiver_url):
    choose(page, "From your own transactions")
    add_endpoint(page, receiver_url)
    expect_done(page, 1)
    run(["psql", "-X", embedded_database(surehook), "-c", page.locator("pre").inner_text()])
    expect_delivered(page)
