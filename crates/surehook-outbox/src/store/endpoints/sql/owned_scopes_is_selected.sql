-- Whether an owner is new, and an endpoint of another owner selects names in its group.
--
-- $1  The owner.
-- $2  The `aggregate_group` that marks an endpoint with a list of scopes.
--
-- {IS_KNOWN}  Whether the owner has an endpoint or a token.
SELECT CASE WHEN {IS_KNOWN} THEN false ELSE EXISTS (
    SELECT
      -- `start` is the key of the index endpoints_by_scope_start. The digit 0 follows the slash.
      FROM (SELECT owner, aggregate_id, aggregate_group, scopes,
                   coalesce(aggregate_id, left(aggregate_group, 500) || '/') COLLATE "C" AS start
              FROM endpoints WHERE state <> 'removed') AS e,
           outbox_scope_groups(e.aggregate_id, e.aggregate_group, e.scopes) AS g
     WHERE (e.start >= $1::text || '/' AND e.start < $1::text || '0' OR e.start = $2::text || '/')
       AND e.owner <> $1::text AND g.group_name = $1::text) END
