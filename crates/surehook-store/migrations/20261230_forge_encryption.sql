-- Ties the secrets of forge connections to the master key, as those of followed repositories are.

ALTER TABLE forge_secrets ADD CONSTRAINT forge_secrets_use_master_key
    FOREIGN KEY (key_id) REFERENCES outbox_master_key (key_id) DEFERRABLE;
