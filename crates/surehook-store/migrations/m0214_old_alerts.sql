-- Gives a page to each trigger that a release before 0.5.0 left unresolved, so that it resolves under its key.
--
-- alerts.told is the last state that such a release has sent: NULL, open or resolved. It becomes muted, which means that
-- alert_pages has the state. Release 0.11.0 does the same in its checks, and then finds nothing to do.
WITH unfinished AS (
    -- 1. The alerts whose trigger was sent without a resolve, and the open ones whose trigger was not sent.
    SELECT alert_id, kind, subject, name, details, opened_at, told IS NOT NULL AS is_sent, left(subject, 36) AS id
      FROM alerts WHERE told = 'open' OR (told IS NULL AND resolved_at IS NULL)
), dependencies AS (
    -- 2. The URL, storage and watch of everything that can be a subject.
    SELECT r.repository_id AS id, m.url, r.storage_id, r.watch_id
      FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
    UNION ALL SELECT watch_id, NULL, storage_id, watch_id FROM watches
    UNION ALL SELECT storage_id, NULL, storage_id, NULL FROM storages
    UNION ALL SELECT connection_id, url, NULL, NULL FROM forges
    UNION ALL SELECT endpoint_id, url, NULL, NULL FROM endpoints WHERE owner IS NULL AND url ~ '^https?://'
), scoped AS (
    -- 3. The scope is the host or volume whose fault would cause the problem in other subjects too, or else the subject.
    SELECT u.*, coalesce(CASE
               WHEN u.kind IN ('build_missing', 'circuit_open', 'client_certificate_expiring', 'dead_letters',
                               'endpoint_failing', 'endpoint_gone', 'forge_rejected', 'forge_unreachable',
                               'hooks_rejected', 'oldest_pending', 'remote_refs_missing', 'remote_rejected',
                               'remote_unreachable')
               THEN lower(coalesce(substring(d.url FROM '^[a-z+]+://(?:[^/@]*@)?([^/?#]+)'),
                                   substring(d.url FROM '^([^/:]+):')))
               WHEN u.kind = 'storage_unavailable' THEN d.storage_id::text
               ELSE coalesce(d.watch_id, d.storage_id)::text END, u.subject) AS scope
      FROM unfinished AS u LEFT JOIN dependencies AS d ON d.id::text = u.id
), paged AS (
    -- 4. A page also names the alerts of its kind and scope that were withheld. It takes their members once they are known.
    INSERT INTO alert_pages (page_id, alert_id, kind, subject, number, dedup_key, name, details, cause, scope, members,
                             subjects, named, failed_at, opened_at)
    SELECT s.alert_id, s.alert_id, kind, subject,
           coalesce(n.number, 0) + row_number() OVER (PARTITION BY kind, subject ORDER BY s.opened_at),
           format('surehook:%s:%s', kind, subject), s.name, s.details, 'unspecified', s.scope, '{}', '{}',
           (SELECT jsonb_agg(jsonb_build_object('kind', o.kind, 'subject', o.subject, 'member', NULL,
                                                'cause', 'unspecified', 'refs', NULL, 'named_at', o.opened_at,
                                                'recovered_at', NULL) ORDER BY o.is_sent DESC, o.opened_at)
              FROM scoped AS o
             WHERE o.alert_id = s.alert_id OR (NOT o.is_sent AND o.kind = s.kind AND o.scope = s.scope)),
           s.opened_at, s.opened_at
      FROM scoped AS s LEFT JOIN alert_page_numbers AS n USING (kind, subject)
     WHERE s.is_sent
    RETURNING kind, subject, number
)
-- 5. The next page of each kind and subject gets another key.
INSERT INTO alert_page_numbers (kind, subject, number)
SELECT kind, subject, max(number) FROM paged GROUP BY kind, subject
    ON CONFLICT (kind, subject) DO UPDATE SET number = excluded.number, used_at = now();

UPDATE alerts SET told = 'muted' WHERE told IS NULL OR told = 'open';

COMMENT ON COLUMN alerts.told IS 'Unused. Release 0.11.0 still reads it.';
