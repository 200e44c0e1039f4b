-- Lets an endpoint reach chosen private networks without allowing all of them. An older worker ignores the column, and
-- so refuses those addresses.
ALTER TABLE endpoints ADD COLUMN allowed_ranges cidr[] NOT NULL DEFAULT '{}'
    CONSTRAINT endpoints_allowed_ranges_check CHECK (array_position(allowed_ranges, NULL) IS NULL);
COMMENT ON COLUMN endpoints.allowed_ranges IS 'Private networks that the URL may resolve to although allow_private is false.';
