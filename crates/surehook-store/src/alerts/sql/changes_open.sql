-- Opens an alert for each problem, or updates the one that is open.
--
-- $1 to $8  Parallel arrays, with the columns of `p`. A cause of NULL keeps an open alert's cause, members and title.
-- $9        The health check that reports the problems, or NULL.
-- $10       The prefix of the sources that are processes.

INSERT INTO alerts AS a (kind, subject, details, name, is_tentative, cause, members, title, source)
SELECT DISTINCT ON (kind, subject) kind, subject, details, name, is_tentative, cause, members::jsonb, title, $9::text
  FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::boolean[], $6::text[], $7::text[], $8::text[])
       AS p (kind, subject, details, name, is_tentative, cause, members, title)
 -- A tentative problem keeps an alert open, but opens none.
 WHERE NOT is_tentative OR (kind, subject) IN (SELECT o.kind, o.subject FROM alerts AS o WHERE o.resolved_at IS NULL)
 -- If a problem is listed twice, the one that is not tentative wins.
 ORDER BY kind, subject, is_tentative
    ON CONFLICT (kind, subject) WHERE resolved_at IS NULL
    DO UPDATE SET details = excluded.details, name = excluded.name, source = excluded.source, seen_at = now(),
                  is_tentative = excluded.is_tentative, cause = coalesce(excluded.cause, a.cause),
                  members = CASE WHEN excluded.cause IS NULL THEN a.members ELSE excluded.members END,
                  title = CASE WHEN excluded.cause IS NULL THEN a.title ELSE excluded.title END
        -- An unchanged alert is not written, except that of a process, which expires unless it is renewed.
        WHERE (a.details, a.source, a.is_tentative)
              IS DISTINCT FROM (excluded.details, excluded.source, excluded.is_tentative)
           OR excluded.cause IS NOT NULL
              AND (a.cause, a.members, a.title) IS DISTINCT FROM (excluded.cause, excluded.members, excluded.title)
           OR starts_with(a.source, $10)
