-- The columns of a `Forge`. Needs `forges AS f`.
--
-- {CA_CERTIFICATES}  That column, or a NULL with its name.
f.connection_id, f.name, f.kind, f.url, f.org, f.interval_s, f.includes, f.excludes, f.allow_private,
{CA_CERTIFICATES}, f.clone_url_from,
f.paused, f.signals, f.failures, f.failure_persists, f.problem,
f.last_error, f.first_listed_at, f.listed_at, f.missing, f.unfollowed::text AS unfollowed_json,
f.last_error_cause, f.hooks_rejected, f.last_hook_error, f.last_hook_at,
f.last_listing_at, f.last_success_at, f.next_listing_at, f.created_at, now() AS as_of,
-- The base URL of a server, preferably of one that holds a lease.
(SELECT s.public_url FROM storages AS s LEFT JOIN storage_leases AS l USING (storage_id)
  WHERE s.public_url IS NOT NULL
  ORDER BY coalesce(l.expires_at > now(), false) DESC, s.updated_at DESC LIMIT 1) AS public_url
