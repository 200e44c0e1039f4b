-- Each cursor's position in the records of the hooks, and the refs that appeared without evidence of a push.

ALTER TABLE repository_refs
    ADD COLUMN record_time_ns bigint,
    ADD COLUMN hold text,
    ADD CONSTRAINT repository_refs_hold_check CHECK (hold IN ('held', 'released'));
COMMENT ON COLUMN repository_refs.record_time_ns IS 'The Unix time of the last hook record that is captured. NULL: none.';
COMMENT ON COLUMN repository_refs.hold IS 'held: the ref appeared without evidence of a push, and its creation awaits an operator. released: the next capture sends its creation.';

CREATE INDEX repository_refs_hold ON repository_refs (repository_id) WHERE hold IS NOT NULL;
