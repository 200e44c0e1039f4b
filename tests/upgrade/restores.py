"""Predicts which pending pushes of a backup are not sent after its restore."""

import json

from installation import Installation

PENDING_PUSHES = """
SELECT coalesce(json_agg(push), '[]')
  FROM (SELECT s.delivery_id, s.event_id, s.endpoint_name, s.aggregate_id,
               convert_from(e.payload, 'UTF8')::json ->> 'ref' AS ref
          FROM outbox_status AS s JOIN outbox_events AS e USING (event_id) JOIN endpoints AS p USING (endpoint_id)
         WHERE s.status = 'pending' AND s.event_type = 'RepositoryPushed' AND p.on_dead <> 'block' AND p.send = 'always'
         ORDER BY e.created_at, e.position_in_call) AS push
"""


def outdated_pushes(site: Installation) -> frozenset[str]:
    """The ids of the pending webhooks whose ref has a later push pending at their endpoint. Call it before `serve`."""
    pushes = json.loads(site.sql(PENDING_PUSHES))

    def subject(push: dict[str, str]) -> tuple[str, str, str]:
        return push["endpoint_name"], push["aggregate_id"], push["ref"]

    newest = {subject(push): push["event_id"] for push in pushes}
    return frozenset(push["delivery_id"] for push in pushes if push["event_id"] != newest[subject(push)])
