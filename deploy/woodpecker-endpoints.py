#!/usr/bin/env python3
"""Creates or updates the endpoints of each repository that has a Woodpecker webhook in a Gitea organization.

The webhooks' URLs are secrets. They reach `surehook apply` in its environment, and are not printed or written to a file.
Nothing is changed in Gitea, and no endpoint is removed. See docs/guides/ci-recipes.md#woodpecker.
"""

import argparse
import itertools
import json
import os
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

TIMEOUT_S = 60
# Each kind of update has its own endpoint, so that one build of a commit cannot hide that another is missing.
TABLES = """
[endpoints."{name}"]
event_types = ["push", "create"]
branches = ["**"]
expect_status = "ci/woodpecker/{{push,manual}}/*"
{shared}
[endpoints."{name}-tag"]
event_types = ["push", "create"]
tags = ["**"]
expect_status = "ci/woodpecker/tag/*"
{shared}
[endpoints."{name}-pr"]
event_types = ["pull_request", "release"]
expect_status = "ci/woodpecker/pr/*"
{shared}
"""
DEFAULT_SETTINGS = """
send = "if-missing"
expect_builds = "usual"
allow_private = true
"""
SHARED_KEYS = """
format = "gitea"
repositories = [{repository}]
url = {{ env = "{variable}" }}
"""


def read_list(url: str, token: str) -> Iterator[Any]:
    """Reads until a page is empty, because Gitea's settings can lower the page size."""
    for page in itertools.count(1):
        try:
            request = urllib.request.Request(f"{url}?limit=50&page={page}")
            request.add_unredirected_header("Authorization", f"token {token}")
            with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
                items = json.load(response)
        except (OSError, ValueError) as error:
            sys.exit(f"Cannot read {url}: {error}. Check the URL, and that the token is an organization owner's.")
        if not items:
            return
        yield from items


def find_webhooks(options: argparse.Namespace) -> Iterator[tuple[Any, str]]:
    """Yields each repository with the URL of its newest Woodpecker webhook, even if that is inactive."""
    api = f"{options.gitea.rstrip('/')}/api/v1"
    hook_prefix = f"{options.woodpecker.rstrip('/')}/api/hook?"
    # The error for a header with a line break would quote the token.
    token = "".join(options.token_file.read_text().split())
    for repository in read_list(f"{api}/orgs/{options.org}/repos", token):
        hooks = read_list(f"{api}/repos/{repository['full_name']}/hooks", token)
        urls = {hook["id"]: hook["config"]["url"] for hook in hooks if hook["config"]["url"].startswith(hook_prefix)}
        if urls:
            yield repository, urls[max(urls)]


def apply(manifest: str, urls: dict[str, str], name_prefix: str) -> int:
    """Prints the changes without their generated signing secrets, which Woodpecker does not check."""
    command = ["surehook", "apply", "--file", "-", "--json"]
    done = subprocess.run(command, input=manifest, env=os.environ | urls, stdout=subprocess.PIPE, text=True)
    result = json.loads(done.stdout or "{}")
    for change in result.get("changes", []):
        print(change["action"], change["name"])
    for warning in result.get("warnings", []):
        print(f"warning: {warning}", file=sys.stderr)
    for resource in result.get("undeclared", []):
        if resource.startswith(f"endpoint {name_prefix}"):
            print(f"No longer has a webhook; to remove it: surehook endpoint remove {resource.split()[1]}")
    if result.get("error"):
        print(f"error: {result['error']}", file=sys.stderr)
    return done.returncode


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gitea", required=True, metavar="URL")
    parser.add_argument("--woodpecker", required=True, metavar="URL", help="as it appears in Gitea's webhooks")
    parser.add_argument("--org", required=True)
    parser.add_argument("--token-file", required=True, type=Path, help="an organization owner's read-only token")
    parser.add_argument("--settings", type=Path, help="a file with manifest keys that replace the default settings")
    options = parser.parse_args()

    settings = options.settings.read_text() if options.settings else DEFAULT_SETTINGS
    # Gitea allows no "--" in a name, so this is not the prefix of another organization's endpoints.
    name_prefix = f"woodpecker-{options.org.lower()}--"
    manifest = ""
    urls: dict[str, str] = {}
    for repository, url in find_webhooks(options):
        variable = f"WOODPECKER_URL_{repository['id']}"
        urls[variable] = url
        shared = SHARED_KEYS.format(repository=json.dumps(repository["full_name"]), variable=variable) + settings
        # With the id as its name, a renamed repository keeps its endpoints.
        manifest += TABLES.format(name=f"{name_prefix}{repository['id']}", shared=shared)
    if not urls:
        sys.exit(f"No repository of {options.org} has a webhook to {options.woodpecker}. Check --woodpecker.")
    print(f"Repositories with a Woodpecker webhook: {len(urls)}", flush=True)
    return apply(manifest, urls, name_prefix)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except OSError as error:
        sys.exit(f"error: {error}")
