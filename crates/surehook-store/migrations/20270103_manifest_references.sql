-- An offline check reads no reference, so only their names can show that a credential would go somewhere new.

CREATE TABLE manifest_references (
    resource text NOT NULL,
    key text NOT NULL,
    source text NOT NULL,
    recipient text,
    PRIMARY KEY (resource, key)
);
COMMENT ON TABLE manifest_references IS 'The references with which each resource was last applied. Their values are not stored here.';
COMMENT ON COLUMN manifest_references.resource IS 'Its kind and name, such as endpoint ci.';
COMMENT ON COLUMN manifest_references.key IS 'The setting, such as token or headers.Authorization.';
COMMENT ON COLUMN manifest_references.source IS 'env:VARIABLE or file:PATH.';
COMMENT ON COLUMN manifest_references.recipient IS 'The server that is sent the value. NULL if none is, as for a signing secret.';
