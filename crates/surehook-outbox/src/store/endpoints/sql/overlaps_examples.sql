-- A fragment that makes up one aggregate name for each scope of the owned endpoints, and for each owner's own prefix.
-- It needs no alias or parameter. A caller can append `AND` and a condition on the endpoint `p`.
--
-- Returns the `owner`, the `scope` and the example `name`.
SELECT p.owner, s.scope, s.name FROM endpoints AS p
 CROSS JOIN LATERAL (
       SELECT p.owner || '/*' AS scope, p.owner || '/~' AS name
       UNION ALL SELECT p.aggregate_id, p.aggregate_id
       UNION ALL SELECT p.aggregate_group || '/*', p.aggregate_group || '/~'
                  WHERE p.scopes IS NULL AND p.aggregate_group <> p.owner
       -- The example of a glob has the first of several alternatives, and a tilde for each wildcard.
       UNION ALL SELECT coalesce(glob, aggregate_id), coalesce(translate(without_choices, '*?\', '~~'), aggregate_id)
               FROM jsonb_to_recordset(p.scopes) AS listed (glob text, aggregate_id text),
                    regexp_replace(glob, '\[[!^][^]]*\]', '~', 'g') AS without_negations,
                    regexp_replace(without_negations, '\{([^,}]*)[^}]*\}|\[(.)[^]]*\]', '\1\2', 'g') AS without_choices
              WHERE p.scopes IS NOT NULL
       ) AS s
 WHERE p.owner IS NOT NULL AND p.state <> 'removed' AND s.name <> '(exclusions)'
   AND (p.excluded_scopes IS NULL OR NOT outbox_is_excluded(p.excluded_scopes, s.name, s.name))
