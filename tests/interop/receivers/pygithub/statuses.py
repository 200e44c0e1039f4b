"""Creates and reads commit statuses with PyGithub. test_statuses.py describes the input and output."""

import os
import sys

from github import Auth, Github, GithubException

*path, ref = sys.argv[1:]
client = Github(
    base_url=os.environ["API"],
    auth=Auth.Token(os.environ["TOKEN"]),
    seconds_between_requests=None,
    seconds_between_writes=None,
)
repository = client.get_repo("/".join(path))
print(repository.name)
try:
    commit = repository.get_commit(ref)
except GithubException as error:
    print(error.status, error.data["message"])
    sys.exit(1)
assert commit.commit.message == "" and commit.commit.author.date and commit.commit.tree.sha
assert list(commit.files) == [] and all(parent.commit.tree.sha for parent in commit.parents)
for state in ("pending", "success"):
    print(commit.create_status(state, "https://ci.example.com/1", "<b>café", "ci/test").state)
for status in commit.get_statuses():
    assert status.created_at and status.creator.login
    print(status.state, status.context, status.description, status.target_url)
print(commit.get_combined_status().state)
