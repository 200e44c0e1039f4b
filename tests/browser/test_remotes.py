"""Following a remote, by clicks. The upstream is another repository on the same server."""

from playwright.sync_api import expect
from support import check_page, fill, follow, press, see


def test_a_remote_is_followed_repaired_and_unfollowed(page, project, surehook, origin):
    name = f"mirrors/{project.name}"
    token = surehook("token", "create", "--read", project.full_name)
    follow(page, "Repositories")
    follow(page, "Follow a remote")
    fill(page, "Clone URL", f"{origin}/{project.full_name}.git")
    fill(page, "Access token", token["token"])
    fill(page, "Name", name)
    press(page, "Follow")
    expect(page.get_by_role("alert")).to_contain_text("not a public address")
    check_page(page)
    page.get_by_label("Allow private addresses").check()
    press(page, "Follow")
    see(page, "Webhook secret")
    follow(page, "Done")

    surehook("token", "revoke", token["token_id"])
    project.push("Pushed upstream")
    press(page, "Fetch now")
    see(page, "Rejected")
    check_page(page)
    follow(page, "Repositories")
    see(page, "Remotes that need attention")
    follow(page, name)
    follow(page, "Edit")
    fill(page, "Access token", project.token)
    press(page, "Save")
    see(page, "Pushed upstream")
    see(page, "Healthy")
    assert project.token not in page.content()

    press(page, "Unfollow")
    see(page, "Hosted")
