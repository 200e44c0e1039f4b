-- Rewords the comments in standard terms. Behaviour is unchanged, and no statement blocks reads or writes.

COMMENT ON TABLE alerts IS 'Conditions that need an operator''s attention. Resolved alerts are kept as history.';
COMMENT ON COLUMN alerts.alert_id IS 'The id of this occurrence.';
COMMENT ON COLUMN alerts.kind IS 'The type of problem. A subject has at most one open alert of each kind.';
COMMENT ON COLUMN alerts.details IS 'The latest description of the problem.';
COMMENT ON COLUMN alerts.opened_at IS 'When the problem was first detected.';
COMMENT ON COLUMN alerts.resolved_at IS 'When the alert was resolved. NULL while it is open.';
COMMENT ON COLUMN alerts.told IS
    'The last state enqueued for alert endpoints, in the same transaction. muted: never sent. NULL: not sent yet.';
COMMENT ON COLUMN alerts.name IS 'The subject''s name, or empty if it has none.';
COMMENT ON COLUMN alerts.seen_at IS 'When the problem was last detected.';

COMMENT ON TABLE pushes IS
    'Pushes in progress, recorded before Git applies them and kept until they are captured. Rows left by a crash are kept for at least a day.';
COMMENT ON COLUMN pushes.pusher IS 'The pusher''s display name.';
COMMENT ON COLUMN pushes.ids IS 'The requested object id of each ref, or zeros for a deletion.';
COMMENT ON COLUMN pushes.noted_at IS 'When the push was recorded.';

COMMENT ON TABLE repositories IS 'Git repositories. Deleted ones are kept, because history refers to them.';
COMMENT ON COLUMN repositories.name IS 'The name in commands and URLs, without .git. Slashes separate groups.';
COMMENT ON COLUMN repositories.storage_id IS
    'The storage that contains it, which determines the node that may access it.';
COMMENT ON COLUMN repositories.path IS
    'The path as bytes: relative to the storage root if hosted, absolute if imported.';
COMMENT ON COLUMN repositories.origin IS
    'hosted: created by surehook. imported: managed by another server and watched by surehook.';
COMMENT ON COLUMN repositories.state IS
    'creating, active, unavailable (its storage cannot be verified), held (a mass deletion of refs awaits an operator), deleting, deleted or detached.';
COMMENT ON COLUMN repositories.state_reason IS 'The reason for the state.';
COMMENT ON COLUMN repositories.object_format IS 'The hash algorithm of its object ids.';
COMMENT ON COLUMN repositories.sequence_epoch IS
    'Changes when a restore rewinds last_sequence. Sequences are comparable only within an epoch.';
COMMENT ON COLUMN repositories.last_commit_sha IS
    'The peeled commit of the latest captured ref update, excluding deletions.';
COMMENT ON COLUMN repositories.last_pushed_at IS 'When that update was captured.';

COMMENT ON TABLE repository_refs IS
    'The capture cursor of each ref. Rows of deleted refs are kept, so that their numbering continues.';
COMMENT ON COLUMN repository_refs.value IS 'The last captured object id, or zeros for a deleted ref.';
COMMENT ON COLUMN repository_refs.seq IS 'The number of captured updates of this ref. Part of the event id.';
COMMENT ON COLUMN repository_refs.log_offset IS
    'The offset of the end of the reflog line that produced value. NULL: unknown.';
COMMENT ON COLUMN repository_refs.log_line_hash IS
    'SHA-256 of that line without its newline. NULL with offset 0: the reflog was empty or missing.';
COMMENT ON COLUMN repository_refs.log_birth_hash IS
    'SHA-256 of the reflog''s original first line. Distinguishes a log that gc pruned from that of a recreated ref.';
COMMENT ON COLUMN repository_refs.set_aside IS
    'Why capture skipped this ref while it succeeded for the rest of the repository.';
COMMENT ON COLUMN repository_refs.updated_at IS 'When the cursor last advanced.';

COMMENT ON TABLE storages IS
    'Directories that hold repositories. Each is served, scanned and captured by exactly one node.';
COMMENT ON COLUMN storages.storage_id IS 'Also stored in the directory, to detect a swapped volume.';
COMMENT ON COLUMN storages.node IS 'The host name of the node that serves it, for display.';

COMMENT ON TABLE token_grants IS 'The permissions of non-admin tokens.';

COMMENT ON TABLE tokens IS 'Access tokens. Each has 256 random bits, and only its hash is stored.';
COMMENT ON COLUMN tokens.token_id IS 'Identifies the token in lists and logs.';
COMMENT ON COLUMN tokens.note IS 'A description, also shown as the pusher.';
COMMENT ON COLUMN tokens.is_admin IS 'Whether the token has all permissions.';
COMMENT ON COLUMN tokens.created_at IS 'When the token was created.';
COMMENT ON COLUMN tokens.last_used_at IS 'When the token was last used. Updated at most once a minute.';
COMMENT ON COLUMN tokens.revoked_at IS 'When the token was revoked. NULL if it was not.';
