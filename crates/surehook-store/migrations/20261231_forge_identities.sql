-- A forge can give an id to another repository, and a token can see less than the forge's webhook reports.

CREATE TABLE forge_identities (
    repository_id uuid PRIMARY KEY REFERENCES remotes ON DELETE CASCADE,
    upstream_id bigint NOT NULL,
    created_at timestamptz,
    clone_url text
);

COMMENT ON TABLE forge_identities IS 'What a forge lists about a repository, besides the columns of remotes. For a mirror that 0.3.0 registered, the next listing adds the row.';
COMMENT ON COLUMN forge_identities.repository_id IS 'The mirror.';
COMMENT ON COLUMN forge_identities.upstream_id IS 'The row applies only while remotes has this value.';
COMMENT ON COLUMN forge_identities.created_at IS 'By the clock of the forge. The same id with another time is another repository.';
COMMENT ON COLUMN forge_identities.clone_url IS 'The public clone URL, for payloads. Polls use remotes.url.';
COMMENT ON COLUMN remotes.upstream_id IS 'The id of the repository in the forge; the default numeric id in payloads. Negative once the forge has given the id to another repository.';

CREATE INDEX repositories_by_lowercase_name ON repositories (lower(name COLLATE "C"));

CREATE TABLE forge_access (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    token_expires_at timestamptz,
    has_organization_hook boolean
);

COMMENT ON TABLE forge_access IS 'What a forge has said about the token and the webhook of a connection.';
COMMENT ON COLUMN forge_access.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_access.token_expires_at IS 'NULL: never, or the forge does not say.';
COMMENT ON COLUMN forge_access.has_organization_hook IS 'Whether GitHub has sent a webhook of the organization, the only kind that can be recovered, with the current secret. NULL: unknown.';

CREATE TABLE forge_unlisted_repositories (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint,
    name text NOT NULL,
    state text NOT NULL CHECK (state IN ('reported', 'invisible', 'removed')),
    reported_at timestamptz NOT NULL DEFAULT now(),
    pushed_refs text[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (connection_id, upstream_id)
);

COMMENT ON TABLE forge_unlisted_repositories IS 'The repositories that signed webhooks have named, until a listing has them.';
COMMENT ON COLUMN forge_unlisted_repositories.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_unlisted_repositories.upstream_id IS 'The id of the repository in the forge.';
COMMENT ON COLUMN forge_unlisted_repositories.name IS 'Its full name in the latest webhook. Empty if only its removal was reported.';
COMMENT ON COLUMN forge_unlisted_repositories.state IS 'reported: not looked up yet. invisible: the token cannot see it. removed: a webhook reported its deletion or transfer, so late ones are ignored for a day.';
COMMENT ON COLUMN forge_unlisted_repositories.reported_at IS 'When the first webhook arrived, or that of its removal.';
COMMENT ON COLUMN forge_unlisted_repositories.pushed_refs IS 'The refs that those webhooks reported. Its first fetch sends them.';

ALTER TABLE forge_hooks ADD COLUMN is_dropped boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN forge_hooks.is_dropped IS 'It was acknowledged without its event, as for an excluded repository. Recovery does not request it, but a redelivery is not a duplicate.';
