"""The deliberate changes of released values. CHANGELOG.md lists each one.

A correction writes the new value into the release's results. The gate then requires that value, and no other.
CORRECTIONS change the requests that receivers get, and LISTING_CORRECTIONS what commands print for stored data.
"""

import copy
import re
from collections.abc import Callable, Iterator
from typing import Any

from scenario_4 import PUSHER

ALERT_ENDPOINTS = ("alerts", "pager")


def requests_of(results, cause_pattern):
    return [request for cause in results if re.fullmatch(cause_pattern, cause) for request in results[cause]]


def replace_text(fields, pattern, replacement):
    """Changes the strings in an object, and in the objects within it."""
    for name, value in fields.items():
        if isinstance(value, dict):
            replace_text(value, pattern, replacement)
        elif isinstance(value, str):
            fields[name] = re.sub(pattern, replacement, value)


def show_pull_requests(results):
    """With false in the gitea format, Woodpecker hid the pull requests of the repository."""
    for request in requests_of(results, "RepositoryPushed of .* at gitea"):
        request["body"]["repository"]["has_pull_requests"] = True


def name_the_forge_account(results):
    """The pusher of a forge's repository was a placeholder. It is now the account that the forge's webhook names."""
    login, email = PUSHER["login"], PUSHER["email"]
    for request in requests_of(results, "RepositoryPushed of (acme|tea|lab)/app at .*"):
        body = request["body"]
        if "sender" in body:
            for account in (body["sender"], body["pusher"]):
                replace_text(account, "surehook", login)
                account |= {field: PUSHER[field] for field in ("id", "email") if field in account}
        elif "user_id" in body:
            body |= {"user_id": PUSHER["id"], "user_name": login, "user_username": login, "user_email": email}
        elif "pusher" in body:
            body["pusher"] = {"name": login, "email": email}
        elif "text" in body:
            replace_text(body, "surehook pushed", f"{login} pushed")


def share_the_page_about_missing_builds(results):
    """Each endpoint sent its own page. Those of one host now share the first one, which names all repositories."""
    for endpoint in ALERT_ENDPOINTS:
        for later in ("ci-acme", "ci-lab", "ci-tea"):
            del results[f"alert build_missing of {later} at {endpoint}"]
        [page] = results[f"alert build_missing of unbuilt at {endpoint}"]
        alert_fields(page["body"])["repositories"] = ["acme/app", "imported", "lab/app", "tea/app"]


def lose_no_hooks_that_are_recovered(results):
    """An outage opened hooks_lost on Gitea and GitLab, although the endpoints select only pushes and pull requests."""
    for connection in ("lab", "tea"):
        remove_hooks_lost(results, connection)


def lose_no_github_hooks_that_are_recovered(results):
    """An outage of over three days opened the same needless alert on GitHub."""
    remove_hooks_lost(results, "acme")


def remove_hooks_lost(results, connection):
    del results[f"open alert hooks_lost of {connection}"]
    for endpoint in ALERT_ENDPOINTS:
        del results[f"alert hooks_lost of {connection} at {endpoint}"]


def link_pull_requests_from_their_repositories(results):
    """The link came from the event, which can lack it or have an inner address."""
    paths = {"acme/app": "pull", "lab/app": "-/merge_requests", "tea/app": "pulls"}
    for request in requests_of(results, "alert build_missing of unbuilt at (alerts|pager)"):
        for build in alert_fields(request["body"])["builds"]:
            if match := re.fullmatch(r"refs/(?:pull|merge-requests)/(\d+)/head", build["ref"]):
                repository = build["repository"]
                build["links"]["pull_request"] = f"http://<receiver>/{repository}/{paths[repository]}/{match[1]}"


# The formats to which each correction applies.
CORRECTIONS = {
    show_pull_requests: (2,),
    name_the_forge_account: (3,),
    share_the_page_about_missing_builds: (4,),
    lose_no_hooks_that_are_recovered: (3, 4, 5),
    lose_no_github_hooks_that_are_recovered: (3, 4, 5, 6, 7, 8),
    link_pull_requests_from_their_repositories: (10,),
}


def alert_fields(body):
    """The object with an alert's own fields, in the native format or PagerDuty's."""
    return body["payload"]["custom_details"] if "payload" in body else body


def corrected(number, released):
    """The results that the current build must have for a format."""
    results = copy.deepcopy(released)
    for correction, numbers in CORRECTIONS.items():
        if number in numbers:
            correction(results)
    return results


def objects_with(field: str, value: Any) -> Iterator[dict[str, Any]]:
    """Finds the objects that have this field, at any depth of a JSON value."""
    if isinstance(value, dict):
        if field in value:
            yield value
        value = list(value.values())
    if isinstance(value, list):
        for item in value:
            yield from objects_with(field, item)


# Each takes the output of the commands by command line, and usually edits `objects_with(FIELD, listings)`.
LISTING_CORRECTIONS: dict[Callable[[dict[str, Any]], None], range] = {}


def corrected_listings(number: int, released: dict[str, Any]) -> dict[str, Any]:
    """What the current build must print for the stored data of a format."""
    listings = copy.deepcopy(released)
    for correction, numbers in LISTING_CORRECTIONS.items():
        if number in numbers:
            correction(listings)
    return listings
