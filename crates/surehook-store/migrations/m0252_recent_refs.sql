-- A push is compared with the most recently updated refs of its repository, to mark the commits that they already had.
-- Every row meets the condition. It hides the index from other queries, which would use it to find a single ref if the
-- statistics are old.

CREATE INDEX repository_refs_by_update ON repository_refs (repository_id, updated_at) WHERE updated_at > '-infinity';
