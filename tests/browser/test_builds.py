"""From the link that `git push` prints to the result of the build."""

import re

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
    expect(build).to_contain_text("Expected")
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
