"""A minimal GitHub, Gitea and GitLab at the receiver's address.

The testkit's mock cannot serve a fixture: it has a new port and no repositories at each start. This one keeps its state
in the installation's directory, so the state is recorded with the rest.
"""

import json
import re
import threading
import time
from contextlib import contextmanager
from datetime import UTC, datetime

TOKEN = "fixture-forge-token"
STATE_FILE = "forges.json"
HOOK_ID = 7
APP_PERMISSIONS = dict.fromkeys(("metadata", "contents", "pull_requests", "statuses", "checks"), "read")


def is_authorized(path, credential):
    """The routes of a GitHub App take a JWT, whose signature this forge does not verify."""
    if re.fullmatch(r"/api/v3/(app(/.*)?|orgs/\w+/installation)", path):
        return credential.count(".") == 2
    return credential == TOKEN


class Forge:
    """The API of all three forges. A repository has the fields of each, and its files are in `root`/FULL_NAME.git."""

    def __init__(self, root):
        self.file = root / STATE_FILE
        self.lock = threading.Lock()
        self.clock_offset_s = 0
        self.requested_redeliveries = []

    def time(self):
        return time.time() + self.clock_offset_s

    def timestamp(self, ahead_s=0):
        return datetime.fromtimestamp(self.time() + ahead_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def read(self):
        if not self.file.exists():
            return {"repositories": {}, "statuses": {}, "deliveries": [], "hook_url": ""}
        return json.loads(self.file.read_text())

    @contextmanager
    def edit(self):
        with self.lock:
            state = self.read()
            yield state
            self.file.write_text(json.dumps(state, indent=1))

    def register(self, name, **fields):
        """Adds a repository to the listing of its organization. `fields` replace the defaults."""
        with self.edit() as state:
            state["repositories"][name] = {
                "id": 101 + len(state["repositories"]),
                "full_name": name,
                "path_with_namespace": name,
                "default_branch": "main",
                "created_at": self.timestamp(),
                "is_visible": True,
                **fields,
            }

    def update(self, name, **fields):
        with self.edit() as state:
            state["repositories"][name] |= fields

    def set_visible(self, name, is_visible):
        self.update(name, is_visible=is_visible)

    def repository(self, name):
        with self.lock:
            return self.read()["repositories"][name]

    def respond(self, method, path):
        """Returns the body of a successful response, or None for 404. Statuses and deliveries are dated now."""
        with self.lock:
            state = self.read()
        route = re.sub(r"^/api/v\d|\?.*", "", path)
        visible = [each for each in state["repositories"].values() if each["is_visible"]]
        match method, route.split("/")[1:]:
            case "GET", ["orgs", org, "repos"] | ["groups", org, "projects"]:
                is_first_page = not re.search(r"[?&]page=(?!1\b)", path)
                return [each for each in visible if is_first_page and each["full_name"].startswith(f"{org}/")]
            case "GET", ["repositories" | "projects", number]:
                return next((each for each in visible if each["id"] == int(number)), None)
            case "GET", ["repos" | "projects", _, _, "commits", commit, "statuses"]:
                return [status | {"created_at": self.timestamp()} for status in state["statuses"].get(commit, [])]
            case "GET", ["repos", _, _, "commits", commit, "check-runs"]:
                runs = [run | {"completed_at": self.timestamp()} for run in state.get("check_runs", {}).get(commit, [])]
                return {"total_count": len(runs), "check_runs": runs}
            case "GET", ["repos", _, _, "actions", "runs"] if "workflow_runs" in state:
                commit = re.search(r"head_sha=(\w+)|$", path)[1]
                runs = [run | {"updated_at": self.timestamp()} for run in state["workflow_runs"].get(commit, [])]
                return {"total_count": len(runs), "workflow_runs": runs}
            case "GET", ["repos", _, _, "releases", "tags", tag]:
                return state.get("releases", {}).get(tag)
            case "GET", ["orgs", _, "installation"]:
                return {"id": 1, "repository_selection": "all", "permissions": APP_PERMISSIONS, "events": []}
            case "POST", ["app", "installations", _, "access_tokens"]:
                return {"token": TOKEN, "expires_at": self.timestamp(ahead_s=3600), "permissions": APP_PERMISSIONS}
            case "GET", ["orgs", _, "hooks"]:
                return [{"id": HOOK_ID, "active": True, "config": {"url": state["hook_url"]}}]
            case "GET", ["orgs", _, "hooks", _, "deliveries"]:
                return [delivery | {"delivered_at": self.timestamp()} for delivery in reversed(state["deliveries"])]
            case "POST", ["orgs", _, "hooks", _, "deliveries", number, "attempts"]:
                self.requested_redeliveries += [
                    each["guid"] for each in state["deliveries"] if each["id"] == int(number)
                ]
                return {}
        return None
