-- Lists the event ids of the latest pushes before a push, and of the latest pushes since it, to a range of refs. The
-- range is one of the index `outbox_events_by_repository_ref`.
--
-- $1      The repository.
-- $2, $3  The first and last name of the range: the same ref twice, or the bounds of all tags.
-- $4, $5  The time and event of the push, which is left out.
--
-- {count}  The most pushes on each side.

(SELECT event_id FROM surehook_push_events
  WHERE event_type = 'RepositoryPushed' AND event_id <> $5
    AND repository_ref BETWEEN $1::uuid::text || ' ' || left(convert_from($2::bytea, getdatabaseencoding()), 500)
                           AND $1::uuid::text || ' ' || left(convert_from($3::bytea, getdatabaseencoding()), 500)
    AND created_at < $4
  ORDER BY created_at DESC LIMIT {count})
UNION ALL
(SELECT event_id FROM surehook_push_events
  WHERE event_type = 'RepositoryPushed' AND event_id <> $5
    AND repository_ref BETWEEN $1::uuid::text || ' ' || left(convert_from($2::bytea, getdatabaseencoding()), 500)
                           AND $1::uuid::text || ' ' || left(convert_from($3::bytea, getdatabaseencoding()), 500)
    AND created_at >= $4
  ORDER BY created_at DESC, padded_sequence DESC LIMIT {count})
