-- Receivers get the headers by which a forge names its installation, such as X-GitHub-Enterprise-Host.

ALTER TABLE forges ADD COLUMN site_headers jsonb NOT NULL DEFAULT '{}';

COMMENT ON COLUMN forges.site_headers IS
    'The headers that named the installation in the forge''s latest webhook. Webhooks in its format repeat them.';
