-- The refs of reviews are now sent only if a filter includes them. `doctor` names the existing endpoints that lose them.

ALTER TABLE endpoints ADD COLUMN had_review_refs boolean NOT NULL DEFAULT true;
ALTER TABLE endpoints ALTER COLUMN had_review_refs SET DEFAULT false;
COMMENT ON COLUMN endpoints.had_review_refs IS 'It was added before 0.12.0, when the native format sent the refs of reviews by default.';
