-- Records a successful step of a purge, and makes the next one due at once.
--
-- $1        The purge.
-- $2        The phase of the next step, or NULL if the purge is done.
-- $3 to $5  The cursor in that phase.
-- $6        The number of payloads that this step has erased.
-- $7        The number that it has kept because another owner has them.
-- $8        The number that it has kept because another endpoint waits for them.
-- $9        The host and process that ran the step.
-- $10       The name of one such waiting endpoint, or NULL.
UPDATE outbox_purges
   SET phase = coalesce($2, phase), after_key = $3, after_seq = $4, after_at = $5,
       items_done = items_done + $6, items_shared = items_shared + $7, items_needed = items_needed + $8,
       -- The total is an estimate that only grows, until the last step replaces it with the exact number.
       items_total = greatest(CASE WHEN $2 IS NOT NULL THEN items_total END,
                              items_done + items_shared + items_needed + $6 + $7 + $8),
       state = CASE WHEN $2 IS NULL THEN 'done' ELSE state END,
       ended_at = CASE WHEN $2 IS NULL THEN clock_timestamp() END,
       -- Only the purge of an owner waits for other endpoints.
       awaited_by = CASE WHEN $2 IS NOT NULL AND owner IS NOT NULL THEN coalesce($10, awaited_by) END,
       waiting_for = NULL, failures = 0, last_error = NULL, worked_by = $9,
       next_at = clock_timestamp(), updated_at = clock_timestamp()
 WHERE job_id = $1
