-- Lists the builds that are due for a survey, in one row for each repository and endpoint, oldest first.
-- `captured_until` is a followed repository's last successful poll, and otherwise the present.
--
-- $1  The server's storage.
-- $2  The endpoints.
--
-- {IS_POLLED_SINCE}  The remote `m`, if there is one, was polled after the last status of the build `b`.
-- {IS_CHECKED_HERE}  The repository `r` is in this storage, or in one without a server. See expected.rs.
-- {DUE_MAX}          The most builds in all rows together.

SELECT repository_id, endpoint_id, array_agg(event_id) AS event_ids,
       coalesce(min(last_success_at), now()) AS captured_until, now() AS as_of
  FROM (SELECT repository_id, b.endpoint_id, b.event_id, b.survey_due_at, m.last_success_at
          FROM expected_builds AS b
          JOIN repositories AS r USING (repository_id)
          LEFT JOIN remotes AS m USING (repository_id)
         WHERE b.endpoint_id = ANY ($2) AND b.survey_due_at <= now() AND {IS_POLLED_SINCE} AND {IS_CHECKED_HERE}
           AND r.state NOT IN ('deleted', 'detached')
         ORDER BY b.survey_due_at LIMIT {DUE_MAX}) AS due
 GROUP BY repository_id, endpoint_id
 ORDER BY min(survey_due_at)
