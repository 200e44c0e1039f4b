-- An apply of an older manifest undid a customer's change, and could restore a URL that the customer had abandoned. The
-- audit log expires, so the endpoint keeps the facts. The log supplies those of stored endpoints.

ALTER TABLE endpoints ADD COLUMN changed_by_owner text[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN endpoints.changed_by_owner IS 'What its owner''s token has changed, and no administrator since: url, headers, event_types, secret (either one) or removal. apply never overwrites these.';

WITH latest AS (
    SELECT DISTINCT ON (e.endpoint_id, part.name) e.endpoint_id, part.name, t.owner IS NOT NULL AS is_by_owner
      FROM endpoints AS e
      JOIN audit_log AS a ON left(a.target, 255) = e.name AND a.occurred_at > e.created_at
                         AND (e.state <> 'removed' OR a.occurred_at <= e.updated_at)
      LEFT JOIN tokens AS t ON t.token_id = a.token_id
      JOIN (VALUES ('url', '{url}'::text[], NULL), ('headers', '{headers}', NULL), ('event_types', '{event_types}', NULL),
                   ('secret', '{secret, secret_next, end_rotation}', 'endpoint.rotate_secret'),
                   ('removal', '{}', 'endpoint.remove')) AS part (name, settings, action)
        ON a.action = part.action OR a.action = 'endpoint.update' AND a.details -> 'settings' ?| part.settings
     WHERE e.owner IS NOT NULL AND a.outcome <> 'failed'
     ORDER BY e.endpoint_id, part.name, a.occurred_at DESC
)
UPDATE endpoints AS e SET changed_by_owner = changed.names
  FROM (SELECT endpoint_id, array_agg(name) AS names FROM latest WHERE is_by_owner GROUP BY endpoint_id) AS changed
 WHERE e.endpoint_id = changed.endpoint_id;
