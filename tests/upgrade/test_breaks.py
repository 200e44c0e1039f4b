"""The loss of a documented name passes only if the changelog has its upgrade step."""

import unittest

import breaks

RELEASED = {
    "cli dlq",
    "cli dlq replay",
    "cli dlq replay --force",
    "cli repo",
    "cli repo import",
    "cli repo import --force",
    "cli repo import --mode=",
    "cli repo import --mode=fast",
    "cli repo import --mode=safe",
    "config worker.count number",
    "config worker.poll_ms number",
    "json repo list $ array",
    "json repo list $[].owner object",
    "json repo list $[].owner.name string",
    "webhook pager $.ref string",
    "webhook pager $.what to do string",
    "api GET /things/{} operation show",
    "api GET /things/{} response 200 $ object",
    "api GET /things/{} response 200 $.state string",
    "api GET /things/{} response 200 $.state value on",
    "sql column outbox_status.status text",
    "sql column outbox_status.attempts integer",
}
TABLE = "### Breaking changes\n\n| What changed | Who is affected | Upgrade step |\n|---|---|---|\n"


def lost(removed, unreleased="", released=""):
    """The undeclared names of a build without the lines that contain `removed`."""
    changelog = f"# Changelog\n\n## 2.0.0 (unreleased)\n\n{TABLE}{unreleased}\n\n## 1.0.0\n\n{TABLE}{released}\n"
    missing = {line for line in RELEASED if removed in line}
    found = breaks.undeclared(missing, RELEASED - missing, breaks.declared(changelog, "1.0.0"))
    return [each.split("`")[1] for each in found]


def row(mention):
    return f"| `{mention}` is removed | Scripts | Omit it |"


class Breaks(unittest.TestCase):
    def test_a_lost_name_passes_only_with_its_row(self):
        for removed, name, mention in (
            ("--force", "--force", "--force"),
            ("import --force", "--force", "surehook repo import --force"),
            ("--mode", "--mode", "--mode MODE"),
            ("=fast", "fast", "--mode fast"),
            ("dlq replay", "replay", "dlq replay"),
            ("poll_ms", "poll_ms", "worker.poll_ms"),
            ("config worker", "worker", "[worker]"),
            (".owner", "owner", "owner"),
            ("what to do", "what to do", "what to do"),
            ("/things", "/things/{}", "GET /things/{id}"),
            ("$.state", "state", "state"),
            ("value on", "on", 'state = "on"'),
            (".attempts", "attempts", "outbox_status.attempts"),
        ):
            self.assertEqual(lost(removed), [name])
            self.assertEqual(lost(removed, row(mention)), [], mention)

    def test_a_row_about_another_name_does_not_count(self):
        for removed, mention in (
            ("--force", "--forced"),
            ("--force", "repo import --force"),
            ("import --force", "repo import"),
            ("--mode", "--mode fast"),
            ("=fast", "--mode"),
        ):
            self.assertEqual(len(lost(removed, row(mention))), 1, mention)

    def test_only_the_first_column_of_a_new_row_with_a_step_counts(self):
        for text in (
            "| `--force` is removed | Scripts | |",
            "| `--anyway` is removed | Scripts | Use `--force` |",
            f"\n### Changed\n\n{row('--force')}",
        ):
            self.assertEqual(lost("--force", text), ["--force"], text)
        self.assertEqual(lost("--force", released=row("--force")), ["--force"])
