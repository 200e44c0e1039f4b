"""From an empty dashboard to an endpoint in each mode, and its report on the forge's existing builds."""

import pytest
from harness import mock_forge
from harness.surehook import start
from playwright.sync_api import expect
from support import check_page, fill, follow, open_overview, press, see

MODES = {"never": "Only alert", "if-missing": "Send lost webhooks", "always": "Send every webhook"}


@pytest.fixture
def surehook(tmp_path, receiver_url):
    """An empty installation."""
    with start(tmp_path / "log") as running:
        yield running


@pytest.fixture
def origin(surehook):
    return f"http://127.0.0.1:{surehook.port}"


@pytest.fixture
def forge():
    """The tests of the last push to acme/app have not run."""
    with mock_forge.start("gitea") as mock:
        for name in ("acme/app", "acme/handbook", "acme/unselected"):
            mock("create", name)
        for context in ("ci/test", "deploy/preview"):
            mock("status", "acme/app", mock("commit", "acme/app", "main"), context, "success")
        yield mock


def connect(page, forge):
    page.get_by_role("link", name="On a forge").click()
    follow(page, "Add forge")
    page.get_by_label("Kind").select_option("gitea")
    for label, value in {"URL": forge.url, "Organization": "acme", "Access token": forge.token}.items():
        fill(page, label, value)
    fill(page, "Only these repositories", "app\nhandbook")
    page.get_by_label("Allow private addresses").check()
    press(page, "Add forge")
    see(page, "Following 2 repositories")


def add_endpoint(page, mode, receiver_url):
    page.goto("./")
    follow(page, "Add endpoint")
    see(page, "everything is built twice")
    expect(page.get_by_role("button", name="Add endpoint")).to_have_count(0)
    page.get_by_role("link", name=MODES[mode]).click()
    fill(page, "Name", "ci")
    if mode != "never":
        fill(page, "URL", f"{receiver_url}/200")
        page.get_by_label("Allow private addresses").check()
    if mode == "always":
        fill(page, "Expected status", "*")
        check_page(page)
    press(page, "Add endpoint")


def test_each_mode_is_chosen_first_and_checked_on_a_phone(new_page, surehook, forge, receiver_url):
    page = new_page(viewport={"width": 375, "height": 740})
    open_overview(page, surehook("token", "create", "--admin")["token"])
    connect(page, forge)
    for mode in MODES:
        add_endpoint(page, mode, receiver_url)
        expect(page.locator('[data-key="too recent to tell"]')).to_contain_text("acme/app, main")
        expect(page.locator('[data-key="no CI"]')).to_have_text("acme/handbook")
        assert ("whsec_" in page.content()) == (mode != "never")
        saved = surehook("endpoint", "show", "ci")
        assert (saved["send"], saved["format"], saved["expect_builds"]) == (mode, "gitea", "usual")
        if mode == "never":
            assert (saved["event_types"], saved["expect_result_within_s"]) == (["push", "pull_request"], 3600)
            page.goto("./")
            see(page, "No push is recorded yet")
            check_page(page)
            press(page, "Check builds")
            see(page, "acme/app, main")
        if mode != "always":
            surehook("endpoint", "remove", "ci")
    check_page(page)

    follow(page, "Edit")
    fill(page, "Expected status", "200")
    press(page, "Save changes")
    see(page, "Use ci/* in “Expected status”")

    follow(page, "Edit")
    fill(page, "Expected status", "ci/*")
    fill(page, "Seconds until the first status", "1")
    press(page, "Save changes")
    expect(page.locator('[data-key="other contexts"]')).to_have_text("deploy/preview")
    follow(page, "Show endpoint")
    press(page, "Check builds")
    expect(page.locator('[data-key="no build"]')).to_contain_text("acme/app, main")
