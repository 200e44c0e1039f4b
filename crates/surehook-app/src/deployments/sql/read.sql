-- Reads the deployment of one ref at one endpoint, and whether its decision is still current.
--
-- $1, $2, $3  The endpoint, the repository and the ref.
--
-- {DECISION_AGE_MAX_S}   An older decision is not trusted, because a failover may have lost newer pushes.
-- {WAS_DELETED_EARLIER}  The tag of `o` was deleted before this one was pushed.

SELECT d.revision, d.started_at, d.state, d.detail, d.event_id, d.sequence, d.commit_sha, d.head_sequence, d.commits,
       d.due_at IS NOT NULL AS is_open,
       d.requested_event_id, d.requested_sequence, d.base_sha, d.sent_event_id, clock_timestamp() AS as_of,
       e.send = 'if-passed' AS needs_build, r.recaptured_at, r.awaits_recapture,
       r.state IN ('deleted', 'detached') AS is_repository_removed,
       d.sent_sha IS NOT NULL OR d.requested_sequence > coalesce(d.sent_sequence, 0) AS has_ref,
       f.seq AS ref_seq, encode(f.value, 'hex') AS ref_value,
       (d.decided_at BETWEEN greatest(e.updated_at, clock_timestamp() - interval '{DECISION_AGE_MAX_S} seconds')
                         AND clock_timestamp()
        AND d.ref_seq IS NOT DISTINCT FROM f.seq AND NOT r.awaits_recapture) IS TRUE AS is_current,
       others.is_busy, others.higher_tag, others.forced_sequence,
       -- A rollback ends with a later one, and with the request for a later push.
       CASE WHEN d.forced_sequence >= greatest(others.forced_sequence, others.requested_sequence)
            THEN d.forced_delivery_ids ELSE ARRAY[]::uuid[] END AS forced_delivery_ids
  FROM deployments AS d
  JOIN endpoints AS e ON e.endpoint_id = d.endpoint_id
  JOIN repositories AS r ON r.repository_id = d.repository_id
  LEFT JOIN repository_refs AS f ON f.repository_id = d.repository_id AND f.ref = d.ref
 -- The refs of a repository share a lane. Tags with one prefix are versions of one thing, and count as one ref.
 CROSS JOIN LATERAL (
       SELECT bool_or(o.busy_until > clock_timestamp()) IS TRUE AS is_busy,
              max(o.forced_sequence) FILTER (WHERE o.ref = d.ref OR o.tag_prefix = d.tag_prefix) AS forced_sequence,
              max(o.requested_sequence) FILTER (WHERE o.ref = d.ref OR o.tag_prefix = d.tag_prefix)
                  AS requested_sequence,
              (array_agg(o.ref ORDER BY o.tag_version DESC)
                  FILTER (WHERE o.tag_prefix = d.tag_prefix AND o.tag_version > d.tag_version
                            AND o.requested_sequence > 0 AND NOT {WAS_DELETED_EARLIER}))[1] AS higher_tag
         FROM deployments AS o WHERE o.endpoint_id = d.endpoint_id AND o.repository_id = d.repository_id) AS others
 WHERE d.endpoint_id = $1 AND d.repository_id = $2 AND d.ref = $3
