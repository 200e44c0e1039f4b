-- The outbox has disabled the owned endpoints that select the group of an owner who has an endpoint. This does the same
-- for the owners who have only a token.

UPDATE endpoints AS e
   SET state = 'paused', disabled_at = coalesce(e.disabled_at, clock_timestamp()), updated_at = clock_timestamp(),
       state_reason = 'its scope can select the events of other customers; correct the scope, then resume it to send '
                      'the events that it has missed'
 WHERE e.owner IS NOT NULL AND e.state <> 'removed'
   AND EXISTS (SELECT FROM outbox_scope_groups(e.aggregate_id, e.aggregate_group, e.scopes) AS g
                WHERE g.group_name <> e.owner
                  AND EXISTS (SELECT FROM tokens AS t WHERE t.owner = g.group_name AND t.revoked_at IS NULL));
