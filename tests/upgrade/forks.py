"""A GitLab whose merge requests come from a fork, which has its own pipelines."""

import re

from forge import Forge

FORK_ID = 900


class GitlabWithFork(Forge):
    """Each merge request has one pipeline in the fork, with one status. The project's statuses are in the state file."""

    def __init__(self, root):
        super().__init__(root)
        self.merge_requests = {}
        self.fork_statuses = {}

    def open_merge_request(self, project_id, head, context, state):
        """The fork reports `state` for the head. Returns the fields of the merge request."""
        number = len(self.merge_requests) + 1
        now = self.timestamp()
        run = {"sha": head, "ref": "topic", "status": state, "created_at": now, "updated_at": now}
        pipeline = run | {"id": 1000 + number, "project_id": FORK_ID, "source": "push"}

        self.fork_statuses[head] = [run | {"id": 2000 + number, "pipeline_id": pipeline["id"], "name": context}]
        self.merge_requests[number] = {
            "iid": number,
            "title": "Change",
            "state": "opened",
            "sha": head,
            "created_at": now,
            "updated_at": now,
            "source_branch": "topic",
            "source_project_id": FORK_ID,
            "target_branch": "main",
            "target_project_id": project_id,
            "head_pipeline": pipeline,
        }
        return self.merge_requests[number]

    def respond(self, method, path):
        match method, re.sub(r"^/api/v4|\?.*", "", path).split("/")[1:]:
            case "GET", ["projects", _, "merge_requests", number]:
                return self.merge_requests.get(int(number))
            case "GET", ["projects", project, "repository", "commits", commit, "statuses"] if project == str(FORK_ID):
                return self.fork_statuses.get(commit, [])
        return super().respond(method, path)
