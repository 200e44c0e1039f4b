-- Lists a page of repositories by name, except deleted and detached ones. A filter that is NULL matches all.
--
-- $1  The page starts after this name.
-- $2  The most rows to return.
-- $3  A part of the name, in any case.
-- $4  The state.
-- $5  The origin: `hosted`, `imported` or `followed`.
-- $6  The name of the forge connection.
-- {REPOSITORY_COLUMNS}  The returned columns, from mod.rs.
SELECT {REPOSITORY_COLUMNS}
  FROM repositories AS r
 WHERE state NOT IN ('deleted', 'detached') AND name > $1
   AND ($3::text IS NULL OR strpos(lower(name), lower($3)) > 0)
   AND ($4::text IS NULL OR state = $4)
   AND ($5::text IS NULL
        -- The stored origin of a mirror is `hosted`.
        OR $5 = CASE WHEN repository_id IN (SELECT repository_id FROM remotes) THEN 'followed' ELSE origin END)
   AND ($6::text IS NULL OR repository_id IN (
        SELECT repository_id FROM remotes JOIN forges AS f USING (connection_id) WHERE f.name = $6))
 ORDER BY name
 LIMIT $2
