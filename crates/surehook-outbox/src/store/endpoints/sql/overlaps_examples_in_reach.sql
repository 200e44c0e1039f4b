-- A fragment that keeps the examples which begin with a prefix of another owner's scope. Joining once for each length
-- of a prefix costs far less than routing every example.
--
-- {EXAMPLES}   overlaps_examples.sql.
-- {CONDITION}  Selects the endpoints `p` whose prefixes count.
--
-- Returns the `owner`, `scope` and `name` of each such example.
WITH prefixes AS MATERIALIZED (
    -- The text that begins all names of a scope. Two of its owners are enough to show whether any is another.
    SELECT prefix, min(owner) AS first_owner, max(owner) AS last_owner
      FROM (SELECT p.owner,
                   coalesce(listed.prefix, listed.aggregate_id, p.aggregate_id, p.aggregate_group || '/', '') AS prefix
              FROM endpoints AS p
              LEFT JOIN jsonb_to_recordset(p.scopes) AS listed (prefix text, aggregate_id text) ON true
             WHERE p.owner IS NOT NULL AND p.state <> 'removed' AND {CONDITION}) AS scopes
     GROUP BY prefix
), starts AS MATERIALIZED (
    -- Each example, cut to each length. Both lists are materialized, so that they are joined by a plain equality.
    SELECT example.owner, example.scope, example.name, left(example.name, chars) AS prefix
      FROM ({EXAMPLES}) AS example, unnest(ARRAY(SELECT DISTINCT length(prefix) FROM prefixes)) AS chars
)
SELECT owner, scope, name FROM starts JOIN prefixes USING (prefix)
 WHERE owner <> first_owner OR owner <> last_owner
