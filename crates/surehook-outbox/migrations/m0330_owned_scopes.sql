-- An owned endpoint could select the events of other customers. Each such endpoint is disabled instead of narrowed, so
-- that it catches up once its scope is corrected. The reason differs from gone_reason, so its owner cannot resume it.

CREATE FUNCTION outbox_scope_groups(aggregate_id text, aggregate_group text, scopes jsonb)
RETURNS TABLE(scope text, group_name text)
LANGUAGE sql IMMUTABLE PARALLEL SAFE ROWS 1
SET search_path FROM CURRENT
AS $$
    SELECT '*', NULL WHERE $1 IS NULL AND $2 IS NULL
    UNION ALL
    SELECT $1, split_part($1, '/', 1) WHERE strpos($1, '/') > 0
    UNION ALL
    SELECT $2 || '/*', split_part($2, '/', 1) WHERE $2 <> '(multiple)' OR $2 IS NOT NULL AND $3 IS NULL
    UNION ALL
    SELECT coalesce(l.glob, l.aggregate_id), CASE WHEN NOT x.has_early_wildcard THEN split_part(x.unescaped, '/', 1) END
      FROM jsonb_to_recordset($3) AS l (glob text, aggregate_id text),
           LATERAL (SELECT (l.glob ~ '^(\\.|[^\\/*?[{])*[*?[{]') IS TRUE,
                           coalesce(regexp_replace(l.glob, '\\(.)', '\1', 'g'), l.aggregate_id))
           AS x (has_early_wildcard, unescaped)
     WHERE $2 = '(multiple)' AND (x.has_early_wildcard OR strpos(x.unescaped, '/') > 0)
$$;

-- The outbox has no tokens. The server's source files replace this function.
CREATE FUNCTION outbox_owner_has_token(owner text) RETURNS boolean LANGUAGE sql STABLE SET search_path FROM CURRENT
AS 'SELECT false';

UPDATE endpoints AS e
   SET state = 'paused', disabled_at = coalesce(e.disabled_at, clock_timestamp()), updated_at = clock_timestamp(),
       state_reason = 'its scope can select the events of other customers; correct the scope, then resume it to send '
                      'the events that it has missed'
 WHERE e.owner IS NOT NULL AND e.state <> 'removed'
   AND EXISTS (SELECT FROM outbox_scope_groups(e.aggregate_id, e.aggregate_group, e.scopes) AS g
                WHERE g.group_name IS NULL
                   OR g.group_name <> e.owner
                      AND EXISTS (SELECT FROM endpoints AS o WHERE o.owner = g.group_name AND o.state <> 'removed'));
