-- An endpoint can belong to a customer of the application.

-- A name has no character with a meaning in scopes, so that the scope of an owner's group selects no other owner's aggregates.
ALTER TABLE endpoints
    ADD COLUMN owner text CHECK (char_length(owner) >= 1 AND char_length(owner) <= 255 AND owner !~ E'[\\x01-\\x1f\\x7f/*?[\\]{}\\\\]|^[! ]| $');

COMMENT ON COLUMN endpoints.owner IS
    'The customer that the endpoint and its log belong to, as the application names them. NULL: the operator. Once set, surehook never changes it.';

-- Removed endpoints are included, because their log still belongs to the owner.
CREATE INDEX endpoints_by_owner ON endpoints (owner) WHERE owner IS NOT NULL;
