-- Records a new identity of the database, unless that is a copy. Returns a row only if something has changed.
--
-- pg_upgrade changes the identity too, but loses no commit, so it is no reason to expect duplicates.
UPDATE outbox_identity
   SET identity = outbox_database_identity(), home = outbox_location(),
       since = CASE WHEN change.is_upgrade THEN since ELSE clock_timestamp() END,
       restored = restored OR NOT change.is_upgrade
  FROM (SELECT home -> 'version' < outbox_location() -> 'version' AS is_upgrade FROM outbox_identity) AS change
 WHERE (identity <> outbox_database_identity() OR change.is_upgrade) AND NOT outbox_is_copy()
RETURNING change.is_upgrade
