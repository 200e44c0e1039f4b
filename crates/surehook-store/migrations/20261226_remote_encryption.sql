-- Optional encryption of the secrets of followed repositories.

ALTER TABLE remote_secrets ADD COLUMN key_id text NOT NULL DEFAULT 'none'
    CONSTRAINT remote_secrets_use_master_key REFERENCES outbox_master_key (key_id) DEFERRABLE;

COMMENT ON COLUMN remote_secrets.key_id IS 'The master key that encrypts secret, or none.';
