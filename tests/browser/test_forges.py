"""An organization with two pages of repositories: searching them, and the page of their forge."""

import pytest
from harness import mock_forge
from harness.api import Api
from harness.follow import send
from playwright.sync_api import expect
from support import check_page, fill, follow, press, see


@pytest.fixture
def forge(surehook):
    """A paused connection, whose repositories are registered but never fetched."""
    with mock_forge.start("gitea") as mock:
        for number in range(168, 200):
            mock("create", f"large/{'svc' if number % 2 else 'web'}-{number:03}")
        settings = {"name": "large", "kind": "gitea", "url": mock.url, "org": "large", "token": mock.token}
        yield mock, Api.admin(surehook)("POST", "/forges", settings | {"allow_private": True, "paused": True})
        surehook("forge", "remove", "large", "--delete-mirrors")


def test_repositories_are_found_and_their_forge_is_inspected(page, project, forge, surehook, receiver_url):
    mock, connection = forge
    rows = page.get_by_role("table", name="Repositories").locator("tbody tr")
    follow(page, "Repositories")
    fill(page, "Name contains", "SVC-19")
    press(page, "Filter")
    expect(rows).to_have_count(5)
    check_page(page)
    page.get_by_label("Origin").select_option("hosted")
    press(page, "Filter")
    see(page, "No matching repositories")

    page.goto("repositories/large/svc-191")
    scopes = ["--repo=large/svc-*", "--repo=other/*"]
    surehook("endpoint", "add", "services", *scopes, f"--url={receiver_url}/200", "--allow-private")
    expect(page.get_by_role("table", name="Endpoints")).to_contain_text("services")
    check_page(page)
    page.goto("repositories/large/web-190")
    see(page, "Endpoints")
    expect(page.get_by_role("link", name="services")).to_have_count(0)
    surehook("endpoint", "remove", "services")

    path = "/-/hooks/" + connection["connection_id"]
    for _ in range(3):
        assert send(surehook.port, "POST", path, b"{}", {"X-Gitea-Event": "push", "X-Gitea-Signature": "00"})[0] == 401
    follow(page, "Forges")
    see(page, "3 or more")
    check_page(page)
    follow(page, "large")
    see(page, "Inbound webhooks are rejected")
    fill(page, "New access token", "wrong")
    press(page, "Replace token")
    expect(page.get_by_role("alert")).to_contain_text("token")
    check_page(page)
    fill(page, "New access token", mock.token)
    press(page, "Replace token")
    expect(page.get_by_text("Replaced the token of large.")).to_be_visible()
    assert mock.token not in page.content()
    follow(page, "Show repositories")
    expect(rows).to_have_count(30)
    follow(page, "Next page")
    expect(rows.first).to_contain_text("large/web-196")


def test_a_repository_shows_its_access_settings(page, project, surehook):
    page.goto(f"repositories/{project.full_name}")
    expect(page.locator('[data-key="Public read"]')).to_have_text("No")
    surehook("repo", "set", project.full_name, "--public-read", "--protect=release/*")
    expect(page.locator('[data-key="Public read"]')).to_contain_text("Yes")
    expect(page.locator('[data-key="Protected branches"]')).to_contain_text("release/*")
