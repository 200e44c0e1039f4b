-- `usual` learns which CI server and which workflows build a repository, and which changes alone start a build.
-- The previous release ignores the new table and columns, and the kind of precedent that it does not know.

CREATE TABLE build_records (
    endpoint_id uuid NOT NULL,
    repository_id uuid NOT NULL REFERENCES repositories,
    record jsonb NOT NULL CHECK (jsonb_typeof(record) = 'object'),
    summary jsonb NOT NULL CHECK (jsonb_typeof(summary) = 'object'),
    has_stopped_workflow boolean NOT NULL,
    PRIMARY KEY (endpoint_id, repository_id)
);

CREATE INDEX build_records_stopped ON build_records (endpoint_id) WHERE has_stopped_workflow;

COMMENT ON TABLE build_records IS 'Internal. What has built the latest updates of a repository. It outlasts the events, the builds and their statuses.';
COMMENT ON COLUMN build_records.endpoint_id IS 'The endpoint, which expects only usual builds.';
COMMENT ON COLUMN build_records.repository_id IS 'The repository.';
COMMENT ON COLUMN build_records.record IS 'The workflows of the latest updates of each class, and what follows from them.';
COMMENT ON COLUMN build_records.summary IS 'The record without its updates, for readers that need only what follows from them.';
COMMENT ON COLUMN build_records.has_stopped_workflow IS 'Whether the record has a stopped workflow.';

ALTER TABLE build_excuses ADD COLUMN lone_builds smallint NOT NULL DEFAULT 0 CHECK (lone_builds >= 0);

COMMENT ON TABLE build_excuses IS 'Internal. The keys of the updates whose builds have never started, and those that alone have started builds. They outlast the events and the builds.';
COMMENT ON COLUMN build_excuses.misses IS 'The counted misses. With 2, the key needs no build, unless it has 3 lone builds.';
COMMENT ON COLUMN build_excuses.lone_builds IS 'The builds of updates that changed nothing else, up to 3. They are counted under an empty person unless that is a bot, and also under the directory, as in src/. A missed key has the count that applied to it.';

ALTER TABLE missed_build_keys
    ADD COLUMN unrecognized_contexts text[] NOT NULL DEFAULT '{}',
    DROP CONSTRAINT missed_build_keys_check,
    ADD CONSTRAINT missed_build_keys_check CHECK (
        cardinality(people) = cardinality(areas) AND cardinality(areas) + cardinality(unrecognized_contexts) > 0);

COMMENT ON COLUMN missed_build_keys.unrecognized_contexts IS 'The contexts that have reported in place of the usual CI server. Remembering the build accepts them as a CI server.';

ALTER TABLE build_precedents
    DROP CONSTRAINT build_precedents_kind_check,
    ADD CONSTRAINT build_precedents_kind_check CHECK (kind IN (
        'ordinary_branch', 'default_branch', 'special_branch', 'tag', 'pull_request', 'branch_with_pull_request',
        'documentation'));

COMMENT ON COLUMN build_precedents.kind IS 'ordinary_branch, default_branch, special_branch, tag, pull_request, branch_with_pull_request (one build for both) or documentation. Before 0.9.0, the default branch was stored as a special one.';

ALTER TABLE expected_builds ADD COLUMN awaits_recording boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN expected_builds.awaits_recording IS 'Whether its last survey was postponed only to add it to build_records, and has no precedent left to find.';
COMMENT ON COLUMN expected_builds.rescue_obstacle IS 'Why it became missing without a rescue: may_be_built, other_commit_built, outdated, newer_tag, may_override_skip, may_be_from_build, may_be_skipped, unreadable or unfetched.';
