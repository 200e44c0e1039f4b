-- A forge can show the new head of a pull request before it dates the push, and before the commit can be fetched.

ALTER TABLE forge_pull_reads ADD COLUMN seen_head text;
COMMENT ON COLUMN forge_pull_reads.seen_head IS 'The new head that an earlier attempt has seen. Its event is sent if the next attempt sees it too.';
