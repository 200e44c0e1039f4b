"""From the link that `git push` prints to the result of the build."""

import re

from harness.processes import wait_for
from playwright.sync_api import expect
from support import MARKUP, PUBLIC_URL, check_page, follow, press, see, sign_in


def test_a_pusher_follows_the_link_to_the_result_of_the_build(page, new_page, project, surehook, receiver_url, origin):
    project.add_endpoint(f"{receiver_url}/200", "github", "--expect-status=ci/*", "--expect-within=1h")
    for name, code, options in [("busy", 503, []), ("held", 200, []), ("docs", 200, ["--branch=docs"])]:
        target = [f"--repo={project.full_name}", f"--url={receiver_url}/{code}", "--allow-private"]
        surehook("endpoint", "add", f"{project.name}-{name}", *target, *options)
    surehook("endpoint", "pause", f"{project.name}-held")
    project.push("Earlier")
    link = re.search(rf"{PUBLIC_URL}(\S+)", project.push("Mine"))[1]
    commit = surehook("event", "list", f"--repo={project.full_name}")[0]["commit"]
    token = surehook("token", "create", f"--status={project.full_name}")["token"]

    def report(state, target_url):
        status = {"state": state, "context": "ci/test", "description": MARKUP, "target_url": target_url}
        url = f"{origin}/api/v3/repos/{project.full_name}/statuses/{commit}"
        assert page.request.post(url, data=status, headers={"Authorization": f"token {token}"}).status == 201

    pusher = sign_in(new_page(), project.token, link)
    lines = pusher.get_by_role("list", name="Endpoints").get_by_role("listitem")
    build = lines.filter(has_text="ci/")
    expect(lines).to_have_count(4)
    for name, text in [("busy", "Blocked.*HTTP 503"), ("held", "Paused"), ("docs", "Filtered.*--branch")]:
        expect(lines.filter(has_text=f"{project.name}-{name}")).to_contain_text(re.compile(text))
    expect(build).to_contain_text("Waiting")
    report("pending", "javascript:alert(1)")
    expect(build).to_contain_text(f"Runningci/test: {MARKUP}")
    assert "javascript:" not in pusher.content()
    report("success", "https://ci.example.invalid/builds/7")
    expect(build).to_contain_text("Passed")
    expect(build.get_by_role("link", name="Open build")).to_have_attribute(
        "href", "https://ci.example.invalid/builds/7"
    )
    check_page(pusher)
    shown = pusher.content()
    follow(pusher, f"{project.name}-busy")
    see(pusher, "behind 1 earlier delivery")
    shown += pusher.content()
    assert [text for text in (receiver_url, "Response &", "retry-after") if text in shown] == []

    page.goto(f"endpoints/{project.name}")
    expect(page.locator(".figures > div").filter(has_text="Push to build start")).to_contain_text("95% within")
    page.goto(f"endpoints/{project.name}-busy")
    press(page, "Retry all now")
    see(page, "Retrying 2 pending deliveries")
    follow(page, "Earlier")
    see(page, "Attempt 2")
    see(page, "retry-after: 600")
    check_page(page)
    for name in ("busy", "held"):
        surehook("endpoint", "remove", f"{project.name}-{name}")


def test_the_list_tells_passed_failed_rescued_and_missing_pushes_apart(page, project, surehook, receiver_url, origin):
    options = ["--expect-status=ci/*", "--expect-within=1h", "--send=if-missing", "--expect-builds=all"]
    project.add_endpoint(f"{receiver_url}/200", "native", *options)
    token = project.status_token()
    repository = f"--repo={project.full_name}"

    def report(state):
        commit = surehook("event", "list", repository)[0]["commit"]
        url = f"{origin}/api/v3/repos/{project.full_name}/statuses/{commit}"
        status = {"state": state, "context": "ci/test", "target_url": "https://ci.example.invalid/builds/7"}
        assert page.request.post(url, data=status, headers={"Authorization": f"token {token}"}).status == 201

    for title, state in [("Good", "success"), ("Broken", "failure")]:
        project.push(title)
        report(state)
    project.push("Lost once")
    page.goto(f"pushes?repository={project.full_name}")
    rows = page.get_by_role("table", name="Pushes").locator("tbody tr")
    expect(rows.first).to_contain_text("no build matching ci/* yet")
    # The deadline check ignores the deliveries that precede a change of an endpoint that it has not seen yet.
    wait_for("the deadline check", lambda: len(surehook("build", "list", repository)) == 3)
    # The pause holds the rescue until its own deadline is long again.
    surehook("endpoint", "pause", project.name)
    surehook("endpoint", "set", project.name, "--expect-within=1s")
    wait_for("the rescue", lambda: any(build["rescued_at"] for build in surehook("build", "list", repository)))
    surehook("endpoint", "set", project.name, "--expect-within=1h")
    surehook("endpoint", "resume", project.name)
    wait_for("the webhook", lambda: surehook("build", "list", repository)[0]["is_sent"])
    report("success")
    project.push("Never built")
    surehook("endpoint", "set", project.name, "--expect-within=1s")

    expected = {
        "Never built": ["Missing"],
        "Lost once": ["Passed", "Rescued"],
        "Broken": ["Failed"],
        "Good": ["Passed"],
    }
    expect(rows.locator(".row-link")).to_have_text(list(expected))
    for title, badges in expected.items():
        expect(rows.filter(has_text=title).locator(".badge")).to_have_text(badges)
    expect(rows.last).to_contain_text(re.compile(rf"{project.full_name} main \w{{7}} by \w+.*Open build"))
    events = surehook("event", "list", repository)
    statuses = [surehook("status", event["commit"], repository)["pushes"][0] for event in events]
    for items in (events, statuses, surehook("build", "list", repository)):
        results = [(item["outcome"]["result"], item["outcome"]["is_rescued"]) for item in items]
        assert results == [("missing", False), ("passed", True), ("failed", False), ("passed", False)]
    check_page(page)
    page.set_viewport_size({"width": 360, "height": 740})
    page.emulate_media(color_scheme="dark")
    check_page(page)

    page.get_by_text("More", exact=True).click()
    page.get_by_role("link", name="Rescued").click()
    expect(rows.locator(".row-link")).to_have_text(["Lost once"])
    follow(page, "Failed")
    expect(rows.locator(".row-link")).to_have_text(["Broken"])
    follow(page, "Missing")
    expect(rows.locator(".row-link")).to_have_text(["Never built"])
    press(page, "Dismiss")
    see(page, "No matching pushes")
    page.goto(f"deliveries?repository={project.full_name}")
    expect(page.get_by_role("row").filter(has_text="Good").get_by_role("cell").nth(2)).to_have_text("Withheld")


def test_the_menu_of_results_works_on_a_phone_by_keyboard_and_during_updates(page, project):
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(f"pushes?repository={project.full_name}")
    tabs = page.get_by_role("navigation", name="Builds")
    toggle = tabs.locator("summary")
    choice = tabs.get_by_role("link", name="Unconfirmed")
    expect(tabs.get_by_role("link")).to_have_text(["All", "Failed", "Missing", "Running"])

    toggle.press("Enter")
    choice.focus()
    project.push("Behind the menu")
    see(page, "Behind the menu")
    expect(choice).to_be_focused()
    expect(choice).to_be_in_viewport(ratio=1)

    page.keyboard.press("Enter")
    expect(toggle).to_have_text("Unconfirmed")
    expect(toggle).to_be_in_viewport(ratio=1)
    toggle.click()
    check_page(page)

    choice.press("Escape")
    expect(choice).to_be_hidden()
    expect(toggle).to_be_focused()

    toggle.click()
    tabs.get_by_role("link").last.press("Tab")
    expect(choice).to_be_hidden()

    toggle.click()
    page.get_by_role("heading", level=1).click()
    expect(choice).to_be_hidden()
