-- Release 0.4.0 stored skip_deletions as a ref exclusion that matches nothing.
UPDATE endpoints
   SET routing = jsonb_set(routing, '{filter}', (routing -> 'filter') || jsonb_build_object(
                     'refs', (routing #> '{filter,refs}') - '!refs/..deletions', 'skip_deletions', true))
 WHERE routing #> '{filter,refs}' @> '["!refs/..deletions"]';
