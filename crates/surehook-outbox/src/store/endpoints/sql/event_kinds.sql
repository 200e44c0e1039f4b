-- Finds whether pushes are stored, and whether an application's events are.
--
-- An application's type sorts before RepositoryPushed, between it and the types that begin with `surehook.`, or after
-- those. So the first type from each of four starting points reveals both kinds, however rare one of them is.
--
-- The collation and `octet_length` select the index outbox_events_by_type. It belongs to the server's tables, without
-- which there are no pushes, and the search would read every event.
SELECT coalesce(bool_or(event_type = 'RepositoryPushed'), false) AS has_pushes,
       coalesce(bool_or(event_type <> 'RepositoryPushed' AND NOT starts_with(event_type, 'surehook.')), false)
           AS has_application_events
  FROM (SELECT e.event_type
          FROM unnest(ARRAY['', 'RepositoryPushed', 'RepositoryPushed' || chr(1), 'surehook/']) AS start
         CROSS JOIN LATERAL (SELECT event_type FROM outbox_events
                              WHERE to_regclass('outbox_events_by_type') IS NOT NULL
                                AND octet_length(event_type) > 0 AND event_type COLLATE "C" >= start
                              ORDER BY event_type COLLATE "C" LIMIT 1) AS e
        UNION ALL
        (SELECT event_type FROM outbox_staged_events LIMIT 1000)) AS found
