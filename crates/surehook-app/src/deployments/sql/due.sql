-- Lists the refs about which this server should decide now, those that have just changed first.
--
-- $1  The server's storage.
--
-- {DUE_MAX}  The most rows to return.

SELECT d.endpoint_id, d.repository_id, d.ref
  -- OFFSET 0 reads the index of the open rows. Without statistics, the planner would read all rows of each endpoint.
  FROM (SELECT endpoint_id, repository_id, ref, ref_seq, due_at, decided_at, changed_at FROM deployments
         WHERE due_at IS NOT NULL OFFSET 0) AS d
  JOIN repositories AS r ON r.repository_id = d.repository_id
  JOIN endpoints AS e ON e.endpoint_id = d.endpoint_id
  LEFT JOIN repository_refs AS f ON f.repository_id = d.repository_id AND f.ref = d.ref
 WHERE e.state = 'active' AND NOT r.awaits_recapture
   AND (r.storage_id = $1 OR r.state NOT IN ('active', 'unavailable', 'held'))
   -- A new push may be filtered out, or wait behind a retry, so its delivery need not reach the gate.
   AND (d.due_at <= clock_timestamp() OR d.decided_at IS NOT NULL AND (f.seq <> d.ref_seq OR e.updated_at > d.decided_at))
 ORDER BY d.changed_at DESC LIMIT {DUE_MAX}
