-- URL templates often contain a token, so the master key also protects them and the paths rendered from them.

ALTER TABLE endpoints ADD COLUMN template_secrets text;

COMMENT ON COLUMN endpoints.template_secrets IS 'The URL template, if routing has /*** in its place, and the keys of the :path headers rendered from it. Encrypted with key_id.';
