-- Saves the identity that a forge has reported to a hook, if it differs from the stored one.
--
-- $1  The repository.
-- $2  Its path when it was read. Nothing is saved if it has moved since.
-- $3  Its `OWNER/NAME` in the forge.
-- $4  The forge's base URL. NULL keeps the stored one.
-- $5  Its id in the forge. NULL keeps the stored one.
WITH changed AS (
    UPDATE repositories
       SET forge_path = $3, detected_url = coalesce($4, detected_url),
           detected_forge_id = coalesce($5, detected_forge_id)
     WHERE repository_id = $1 AND path = $2 AND (forge_path, detected_url, detected_forge_id)
           IS DISTINCT FROM ($3, coalesce($4, detected_url), coalesce($5, detected_forge_id))
    RETURNING watch_id
)
-- The first URL also becomes the default for the other repositories of its watch.
UPDATE watches SET detected_url = $4 WHERE detected_url IS NULL AND watch_id IN (SELECT watch_id FROM changed)
