-- The erasure of an owner finds its tokens and audit entries without reading those of others.

CREATE INDEX tokens_by_owner ON tokens (owner) WHERE owner IS NOT NULL;

-- The entry of a rejected request can have values of any length.
CREATE INDEX audit_log_by_target ON audit_log (left(target, 255));
CREATE INDEX audit_log_by_owner ON audit_log (left(details ->> 'owner', 255)) WHERE details ? 'owner';
