-- What a push asks for, written down before git is given it. The refs tell what moved, but not who pushed it, with which options, nor
-- that somebody wanted most of them gone: that is told right whoever announces it, and when.
CREATE TABLE pushes (
    push_id       uuid PRIMARY KEY,
    repository_id uuid NOT NULL REFERENCES repositories,
    pusher        text,
    push_options  bytea[] NOT NULL,
    refs          bytea[] NOT NULL,
    ids           bytea[] NOT NULL CHECK (cardinality(ids) = cardinality(refs)),
    noted_at      timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX pushes_by_repository ON pushes (repository_id, noted_at);
COMMENT ON TABLE pushes IS 'Pushes through surehook from before git has them until they are announced. What a killed server left stays for a day at least.';
COMMENT ON COLUMN pushes.push_id IS 'Random.';
COMMENT ON COLUMN pushes.repository_id IS 'The repository.';
COMMENT ON COLUMN pushes.pusher IS 'Who pushes, as shown to people.';
COMMENT ON COLUMN pushes.push_options IS 'The options of git push -o, in order, as bytes.';
COMMENT ON COLUMN pushes.refs IS 'The full names of the refs that it asks to change.';
COMMENT ON COLUMN pushes.ids IS 'The object id that each of them shall have; zeros: it shall be gone.';
COMMENT ON COLUMN pushes.noted_at IS 'When it was noted.';
