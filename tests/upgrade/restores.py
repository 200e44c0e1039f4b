"""Predicts which pending webhooks of a backup wait after its restore, and which are not sent."""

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
PENDING_OF_REPOSITORIES = """
SELECT s.delivery_id FROM outbox_status AS s JOIN endpoints AS p USING (endpoint_id)
  JOIN outbox_lanes AS l ON l.lane_id = s.lane_id AND l.ordering_key NOT LIKE '%/%'
 WHERE s.status = 'pending' AND s.aggregate_id IN (SELECT repository_id::text FROM repositories)
   AND p.on_dead <> 'block' AND p.send = 'always' AND p.state <> 'removed'
"""


def awaiting_capture(site: Installation) -> set[str]:
    """The ids of the pending webhooks that have no next attempt until a server has captured their repository."""
    return set(site.sql(PENDING_OF_REPOSITORIES).split())


def outdated_pushes(site: Installation) -> frozenset[str]:
    """The ids of the pending webhooks whose ref has a later push pending at their endpoint. Call it before `serve`."""
    pushes = json.loads(site.sql(PENDING_PUSHES))

    def subject(push: dict[str, str]) -> tuple[str, str, str]:
        return push["endpoint_name"], push["aggregate_id"], push["ref"]

    newest = {subject(push): push["event_id"] for push in pushes}
    return frozenset(push["delivery_id"] for push in pushes if push["event_id"] != newest[subject(push)])
