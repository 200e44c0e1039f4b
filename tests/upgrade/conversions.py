"""The stored values that migrations convert or drop. The gate requires that every other value survives unchanged.

A migration that changes or removes stored values adds an entry to CONVERSIONS, with an assertion about their new place:

    ChangedColumns("endpoints", ["color"], where=lambda old: old["color"] == "teal",
                   check=lambda old, new, tables: new["color"] == "blue")
    DroppedColumn("endpoints", "color",
                  check=lambda old, tables: tables.has("paints", name=old["name"], color=old["color"]))
    DroppedTable("old_paints", check=lambda old, tables: tables.has("paints", name=old["name"]))
    DroppedTable("brushes", reason="Nothing has read it since 0.5.0.")
    DeletedRows("paints", where=lambda old: old["name"] == "marker",
                check=lambda old, tables: tables.has("endpoints", name=old["endpoint"], is_marked=True))

`old` is a row as a release stored it, and `new` is that row after all migrations. Both are dictionaries with the values
of `to_json(row)`. In `old`, a column that the release did not have is None. `tables` has the rows after the migrations:
`tables["paints"]` lists them, and `tables.has` searches them. `check` returns whether the data is in its new place.
A dropped table or column that nothing reads has a `reason` instead. The tables of `receive` are named `inbox.TABLE`.

An entry excuses only its own rows and columns. New rows, columns and tables need no entry, and neither does a change of
a column that no release had. If a conversion also changes what commands print or receivers get, see `corrections`.

`./test upgrade:N` prints how many rows of format N each entry has checked. Confirm that some format has such rows.
"""

from corrections import default_result_within_s
from rows import ChangedColumns, Conversion, DeletedRows, DroppedColumn, DroppedTable, Row, Tables
from scenario_2 import TRASHED

DELETIONS_MARKER = "!refs/..deletions"
SELECTION_MARKER = ["*", "../needs surehook 0.7"]


def keeps_retained_settings(old: Row, new: Row, _tables: Tables) -> bool:
    """The records of removed settings go with them."""
    kept = old["retained_settings"].keys() - {"template_safe", "push_body_from"}
    return all(new["retained_settings"].get(key) == old["retained_settings"][key] for key in kept)


def lacks_result_deadline(endpoint: Row) -> bool:
    return endpoint["expect_status"] is not None and endpoint["expect_result_within_s"] is None


def is_dismissed_only_for_a_new_deadline(old: Row, new: Row, tables: Tables) -> bool:
    """The builds of a fixture are years old. One at an endpoint with a deadline of its own must still page."""
    [endpoint] = [row for row in tables["endpoints"] if row["endpoint_id"] == old["endpoint_id"]]
    has_new_deadline = endpoint["expect_result_within_s"] == default_result_within_s(endpoint)
    return new["state"] == "running" or (new["state"] == "dismissed" and has_new_deadline)


def is_pending_redelivery(old: Row, new: Row, tables: Tables) -> bool:
    """Whether `has_new_id` is unchanged, or now marks a pending delivery that repeats another."""
    if new["has_new_id"] == old["has_new_id"]:
        return True
    lane = next(lane for lane in tables["outbox_lanes"] if lane["lane_id"] == old["lane_id"])
    same = ("lane_id", "event_id", "webhook_name")
    ids = {row["delivery_id"] for row in tables["outbox_deliveries"] if row.key(same) == new.key(same)}
    return new["has_new_id"] and old["seq"] > lane["done_seq"] and len(ids) > 1


def has_deletions_marker(old: Row) -> bool:
    return DELETIONS_MARKER in (old["routing"] or {}).get("filter", {}).get("refs", [])


def skips_deletions(old: Row, new: Row, _tables: Tables) -> bool:
    stored = old["routing"]["filter"]
    refs = [pattern for pattern in stored["refs"] if pattern != DELETIONS_MARKER]
    return new["routing"] == old["routing"] | {"filter": stored | {"refs": refs, "skip_deletions": True}}


def has_current_message(old: Row, new: Row, tables: Tables) -> bool:
    table, column = ("remotes", "last_error") if old["code"] == "mirror_locked" else ("repositories", "state_reason")
    is_current = tables.has(table, repository_id=old["repository_id"], **{column: new["message"]})
    return is_current or new["message"] == old["message"]


def has_page_if_sent(old: Row, tables: Tables) -> bool:
    """An alert that was muted or resolved needs no page."""
    key = f"surehook:{old['kind']}:{old['subject']}"
    has_page = tables.has("alert_pages", page_id=old["alert_id"], dedup_key=key, resolved_at=None)
    return old["told"] in ("muted", "resolved") or has_page == (old["told"] == "open")


def is_ended_grant(old: Row, tables: Tables) -> bool:
    access = old.get("access") or "status"
    deleted = [row for row in tables["repositories"] if (row["name"], row["state"]) == (old["repository"], "deleted")]
    return any(
        tables.has("token_ended_grants", repository_id=row["repository_id"], token_id=old["token_id"], access=access)
        for row in deleted
    )


CONVERSIONS: list[Conversion] = [
    # No fixture has such a grant yet. The test `installation::upgrades` of `surehook-app` has.
    DeletedRows("token_grants", where=lambda old: old["repository"] == TRASHED, check=is_ended_grant),
    DeletedRows("token_status_grants", where=lambda old: old["repository"] == TRASHED, check=is_ended_grant),
    DroppedTable("build_alerts", reason="Nothing has read it since 0.5.0. The alerts themselves stay."),
    DroppedTable("missing_builds", reason="Nothing has read it since 0.5.0, which derives it from expected_builds."),
    DroppedTable("forge_pushers", reason="Rows lasted a day. 0.6.0 copies the uncaptured ones to forge_reports."),
    # Releases up to 0.11.0 add retained settings when they change a default.
    ChangedColumns("endpoints", ["retained_settings"], check=keeps_retained_settings),
    ChangedColumns("forges", ["retained_settings"], check=keeps_retained_settings),
    # Releases up to 0.6.0 do not mark a redelivery under a new id.
    ChangedColumns("outbox_deliveries", ["has_new_id"], check=is_pending_redelivery),
    # Releases up to 0.3.0 mark a pause for 410 Gone only by its wording.
    ChangedColumns(
        "endpoints",
        ["gone_reason"],
        where=lambda old: old["state"] == "paused" and (old["state_reason"] or "").startswith("it answered 410"),
        check=lambda old, new, _tables: new["gone_reason"] == old["state_reason"],
    ),
    # Those releases also replace a repository's message without saving its code.
    ChangedColumns("repository_reason_codes", ["message"], check=has_current_message),
    # Release 0.4.0 stores `skip_deletions` as a ref exclusion.
    ChangedColumns("endpoints", ["routing"], where=has_deletions_marker, check=skips_deletions),
    # Release 0.7.0 appends two exclusions to a selection.
    ChangedColumns(
        "forges",
        ["excludes"],
        where=lambda old: old["excludes"][-2:] == SELECTION_MARKER,
        check=lambda old, new, _tables: new["excludes"] == old["excludes"][:-2],
    ),
    # Releases before 0.5.0 record in `told` what they have sent.
    DroppedColumn("alerts", "told", check=has_page_if_sent),
    DroppedColumn("endpoints", "template_safe", reason="Since 0.12.0, every template escapes event data."),
    DroppedColumn("endpoints", "adaptive_timeout_ms", reason="Since 0.12.0, a timeout does not adapt."),
    DroppedColumn("forges", "push_body_from", reason="Since 0.12.0, every connection passes on its forge's bodies."),
    DroppedColumn("outbox_jobs", "cause_checked_id", reason="It only stopped workers that ignored a job's cause."),
    # No stored build of a fixture took long enough to lengthen the deadline.
    ChangedColumns(
        "endpoints",
        ["expect_result_within_s"],
        where=lambda old: lacks_result_deadline(old) and old["state"] != "removed",
        check=lambda old, new, _tables: new["expect_result_within_s"] == default_result_within_s(old),
    ),
    ChangedColumns(
        "expected_builds",
        ["state"],
        where=lambda old: old["state"] == "running",
        check=is_dismissed_only_for_a_new_deadline,
    ),
    # A tag that 0.12.0 has superseded is not decided again under the new order of tags.
    ChangedColumns(
        "deployments",
        ["due_at", "decided_at"],
        where=lambda old: old["tag_prefix"] is not None and old["state"] == "superseded",
        check=lambda _old, new, _tables: new["due_at"] is None and new["decided_at"] is None,
    ),
]
