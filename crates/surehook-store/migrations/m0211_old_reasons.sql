-- Releases up to 0.3.0 stored these two messages without their codes.
INSERT INTO repository_reason_codes AS c (repository_id, code, message)
SELECT repository_id, 'capture_suspended', state_reason FROM repositories
 WHERE starts_with(state_reason, 'its capture is suspended after')
UNION ALL
SELECT repository_id, 'mirror_locked', last_error FROM remotes
 WHERE last_error = 'the mirror is in use by another fetch, a backup or maintenance'
    ON CONFLICT (repository_id, code) DO UPDATE SET message = excluded.message WHERE c.message <> excluded.message;
