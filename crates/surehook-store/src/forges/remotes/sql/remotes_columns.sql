-- The columns of a `Remote`. Needs `remotes AS m` and `repositories AS r`.
--
-- {REPOSITORY_COLUMNS}  The columns of its repository, from repositories/mod.rs.
-- {TRUST_COLUMNS}  `known_hosts` and `ca_certificates`, or NULLs with their names.
{REPOSITORY_COLUMNS},
m.url, m.username, {TRUST_COLUMNS}, m.allow_private, m.interval_s, m.paused,
m.connection_id, m.upstream_id, m.stopped, m.is_cloned, m.first_fetch::text AS first_fetch_json,
m.signals, m.failures, m.problem, m.last_error, m.rate_limited, m.deletions_held, m.set_aside,
m.hooks_rejected, m.last_hook_error, m.last_hook_at, m.last_poll_at, m.last_success_at, m.next_poll_at,
now() AS as_of,
(SELECT f.name FROM forges AS f WHERE f.connection_id = m.connection_id) AS forge,
(SELECT public_url FROM storages WHERE storage_id = r.storage_id) AS public_url,
-- Until a server takes the storage's first lease, a recorded address counts as a server.
coalesce((SELECT expires_at > now() FROM storage_leases WHERE storage_id = r.storage_id),
         (SELECT public_url IS NOT NULL FROM storages WHERE storage_id = r.storage_id)) AS has_server
