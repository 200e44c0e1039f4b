-- Reads the connection whose webhooks report the updates of a mirror.
--
-- $1  The mirror.
-- {HOOKS_REJECTED_MAX}  This many rejected webhooks in a row are a problem, from forges/remotes/mod.rs.
-- {UNREPORTED_MIN}  This many changes without a webhook are a silence, from forges/silence.rs.
-- {PENDING}  The mirror's pending reports.
--
-- Returns the fields of `Reporter`, or no row if the repository has no connection.
SELECT connection_id, own.upstream_id, f.kind,
       f.last_hook_at IS NOT NULL AND f.hooks_rejected < {HOOKS_REJECTED_MAX}
       AND (SELECT count(*) < {UNREPORTED_MIN} FROM forge_unreported_changes AS u
             WHERE u.connection_id = f.connection_id AND u.upstream_id = own.upstream_id
               -- The webhook of a change in the last minute may still be in flight.
               AND u.found_at BETWEEN f.last_hook_at AND now() - interval '1 minute') AS is_working,
       EXISTS (SELECT FROM {PENDING})
       -- The order selects the primary key. EXISTS could scan the table, in the hope of an early match.
       OR (SELECT ref FROM forge_awaited_refs WHERE repository_id = $1 ORDER BY ref LIMIT 1) IS NOT NULL AS has_evidence
  FROM remotes AS own JOIN forges AS f USING (connection_id)
 WHERE own.repository_id = $1
