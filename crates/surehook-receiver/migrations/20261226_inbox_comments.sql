-- Rewords the comments in standard terms. Behaviour is unchanged, and no statement blocks reads or writes.

COMMENT ON TABLE inbox_builds IS
    'Accepted webhooks and their builds. Builds of one repository run sequentially, in order of arrival.';
COMMENT ON COLUMN inbox_builds.build_id IS 'The build number.';
COMMENT ON COLUMN inbox_builds.webhook_id IS
    'X-Webhook-Id, the idempotency key. Unique, so a duplicate starts no build.';
COMMENT ON COLUMN inbox_builds.body_hash IS 'SHA-256 of the body, to detect a duplicate whose content differs.';
COMMENT ON COLUMN inbox_builds.payload IS 'The request body, which the command reads from standard input.';
COMMENT ON COLUMN inbox_builds.event_id IS 'The event id in the body, if any.';
COMMENT ON COLUMN inbox_builds.repository_key IS
    'Builds with the same key run sequentially. The repository''s id, otherwise its name, otherwise empty.';
COMMENT ON COLUMN inbox_builds.repository IS 'The repository''s name, for display.';
COMMENT ON COLUMN inbox_builds.ref IS 'The updated ref, as written in the body.';
COMMENT ON COLUMN inbox_builds.state IS
    'queued, running, finished (successfully or not) or lost (every runner exited without a result; not retried).';
COMMENT ON COLUMN inbox_builds.run_key IS
    'A random key in the build''s environment and result file, which ties its processes and result to this row.';
COMMENT ON COLUMN inbox_builds.attempt IS 'The number of starts. Above 1 if a runner exited without a result.';
COMMENT ON COLUMN inbox_builds.receiver_id IS
    'The receiver that runs the build. Its id is stored in its data directory.';
COMMENT ON COLUMN inbox_builds.folder IS
    'The absolute path of the build directory (log, result and lock) on that receiver''s host, as bytes.';
COMMENT ON COLUMN inbox_builds.timed_out IS 'Whether the command was killed for exceeding its timeout.';
COMMENT ON COLUMN inbox_builds.note IS 'An explanation of the outcome.';
