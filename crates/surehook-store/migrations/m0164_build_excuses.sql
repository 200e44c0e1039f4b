-- `usual` also learns which updates a CI server does not build, and the default branch has a precedent by its role.
-- The previous release ignores the kinds and reasons that it does not know.

CREATE TABLE build_excuses (
    endpoint_id uuid NOT NULL,
    repository_id uuid NOT NULL REFERENCES repositories,
    kind text NOT NULL,
    family text NOT NULL,
    person text NOT NULL,
    area text NOT NULL,
    misses smallint NOT NULL CHECK (misses >= 0),
    has_uncounted_miss boolean NOT NULL,
    pushed_at timestamptz NOT NULL,
    PRIMARY KEY (endpoint_id, repository_id, kind, family, person, area)
);

COMMENT ON TABLE build_excuses IS 'Internal. The keys of the updates whose builds have never started. They outlast the events and the builds.';
COMMENT ON COLUMN build_excuses.endpoint_id IS 'The endpoint, which expects only usual builds.';
COMMENT ON COLUMN build_excuses.repository_id IS 'The repository.';
COMMENT ON COLUMN build_excuses.kind IS 'As in build_precedents.';
COMMENT ON COLUMN build_excuses.family IS 'As in build_precedents.';
COMMENT ON COLUMN build_excuses.person IS 'The committer''s name. For a pull request, its author if that is a bot, and otherwise empty.';
COMMENT ON COLUMN build_excuses.area IS 'A top-level file, or a top-level directory with a file extension. Empty for a tag or an empty commit.';
COMMENT ON COLUMN build_excuses.misses IS 'The counted misses. With 2, the key needs no build.';
COMMENT ON COLUMN build_excuses.has_uncounted_miss IS 'Whether a further miss waits for the next build of the same kind and family.';
COMMENT ON COLUMN build_excuses.pushed_at IS 'The time of the update or dismissal that last changed the row.';

CREATE TABLE missed_build_keys (
    event_id uuid NOT NULL,
    endpoint_id uuid NOT NULL,
    kind text NOT NULL,
    family text NOT NULL,
    people text[] NOT NULL,
    areas text[] NOT NULL,
    PRIMARY KEY (event_id, endpoint_id),
    FOREIGN KEY (event_id, endpoint_id) REFERENCES expected_builds (event_id, endpoint_id) ON DELETE CASCADE,
    CHECK (cardinality(people) = cardinality(areas) AND cardinality(areas) > 0)
);

COMMENT ON TABLE missed_build_keys IS 'Internal. The keys that a missing build has in build_excuses. The build can outlast its event, and still start or be remembered.';
COMMENT ON COLUMN missed_build_keys.event_id IS 'The push or pull request event.';
COMMENT ON COLUMN missed_build_keys.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN missed_build_keys.kind IS 'As in build_precedents.';
COMMENT ON COLUMN missed_build_keys.family IS 'As in build_precedents.';
COMMENT ON COLUMN missed_build_keys.people IS 'The person of each key.';
COMMENT ON COLUMN missed_build_keys.areas IS 'The area of each key, in the same order.';

ALTER TABLE build_precedents
    DROP CONSTRAINT build_precedents_kind_check,
    ADD CONSTRAINT build_precedents_kind_check CHECK (kind IN (
        'ordinary_branch', 'default_branch', 'special_branch', 'tag', 'pull_request', 'documentation'));

COMMENT ON COLUMN build_precedents.kind IS 'ordinary_branch, default_branch, special_branch, tag, pull_request or documentation. Before 0.9.0, the default branch was stored as a special one.';
COMMENT ON COLUMN build_precedents.family IS 'The name of the default branch, or the start of the name of a special branch or a tag. For documentation, the kind of its ref, a space, and that family. Otherwise empty.';

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined', 'no_precedent', 'unknown_precedent', 'usually_unbuilt', 'may_hide_push',
        'awaits_approval', 'doubtful_build'));

COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered or declined (by the CI server). For an unconfirmed build: no_precedent, unknown_precedent, usually_unbuilt, may_hide_push, awaits_approval or doubtful_build.';
