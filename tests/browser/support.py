"""A receiver, a repository to push to, and the steps and checks that several tests share."""

import os
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from harness.directories import public_directory
from harness.history import Clone
from harness.processes import TIMEOUT_S, environment, server, wait_for
from harness.surehook import Repository
from playwright.sync_api import Page, expect

# Only printed, never contacted.
PUBLIC_URL = "https://git.example.invalid"
PAGES = Path(__file__).parents[2] / "crates/surehook-web/src/dashboard/pages"
MARKUP = '"></pre></title><img class=injected src=x><script class=injected>window.injected=1</script>'


@contextmanager
def receiver():
    """Yields the URL of a server that responds to /STATUS with that status and with markup."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response_only(int(urlsplit(self.path).path[1:]))
            self.send_header("Retry-After", "600")
            self.end_headers()
            self.wfile.write(f"Response {MARKUP}".encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{listener.server_port}"
        listener.shutdown()


@contextmanager
def demo(page: Page, log: Path) -> Iterator[Path]:
    """Runs `surehook demo`, opens its dashboard, and yields its data directory. Closes the page afterwards."""
    binary = Path(os.environ["SUREHOOK_BINARY"]).absolute()
    with public_directory() as data, server([binary, "demo", "--data", data], None, log), page:
        link = wait_for("the link", lambda: re.search(r"(http\S+code=\S+)\n", log.read_text()))
        page.goto(link[1])
        press(page, "Open the dashboard")
        yield data


class Project(Repository):
    """A hosted repository with a working copy."""

    def __init__(self, surehook, name, directory):
        super().__init__(surehook, name)
        self.token = urlsplit(self.remote).password
        self.clone = Clone(directory / name, self.remote)

    def push(self, message, *branches):
        """Pushes a new commit, and returns git's messages."""
        self.clone.commit(message, self.name)
        command = ["git", "push", self.remote, *(f"HEAD:refs/heads/{branch}" for branch in branches or ["main"])]
        env = environment(GIT_CONFIG_GLOBAL=os.devnull)
        return subprocess.check_output(
            command, cwd=self.clone.directory, env=env, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT_S
        )


def embedded_database(surehook):
    """The connection string of the embedded server, whose lock file names its socket directory."""
    lock_file = Path(surehook.command[-1], "postgres/postmaster.pid")
    return f"host={lock_file.read_text().splitlines()[4]} user=surehook dbname=surehook"


def sign_in(page, token, path="/"):
    page.goto(path)
    fill(page, "Access token", token)
    press(page, "Sign in")
    expect(page.get_by_role("button", name="Sign out")).to_be_visible()
    return page


def open_overview(page: Page, token: str) -> Page:
    """Signs in without rendering the form."""
    assert page.request.post("sign-in", form={"token": token}, max_redirects=0).status == 303
    page.goto("./")
    return page


def fill(page, label, value):
    page.get_by_label(label, exact=True).fill(value)


def press(within, name):
    """Waits for the scripts that submit the form in the background, and then for its result or the next page."""
    button = within.get_by_role("button", name=name, exact=True)
    button.wait_for()
    button.page.wait_for_load_state()
    button.click()
    expect(button.page.locator("form[aria-busy]")).to_have_count(0)


def follow(within, name):
    within.get_by_role("link", name=name, exact=True).first.click()


def see(page, text):
    expect(page.get_by_role("main")).to_contain_text(text)


def check_page(page):
    """Checks that markup from a push or a response stayed text, that the page fits its window, and runs axe-core."""
    page.wait_for_load_state()
    assert page.locator(".injected").count() == 0
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{page.url} scrolls sideways"
    page.evaluate(Path(os.environ["AXE_SCRIPT"]).read_text())
    violations = page.evaluate("axe.run({resultTypes: ['violations']}).then((result) => result.violations)")
    found = [(rule["id"], node["html"], node["failureSummary"]) for rule in violations for node in rule["nodes"]]
    assert not found, f"{page.url}: {found}"
