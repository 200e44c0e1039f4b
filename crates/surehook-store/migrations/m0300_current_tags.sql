-- Records which tag of each prefix a deploy hook has now, and indexes everything that a decision reads from other refs.

ALTER TABLE deployments
    ADD COLUMN tag_requested_at timestamptz,
    ADD COLUMN tag_commit text,
    ADD COLUMN compared_with timestamptz;
COMMENT ON COLUMN deployments.tag_requested_at IS 'For a tag with a version, when it was last requested or forced. It grows within a prefix, so the highest marks the tag that the receiver has.';
COMMENT ON COLUMN deployments.tag_commit IS 'The commit of that request. NULL: unknown.';
COMMENT ON COLUMN deployments.compared_with IS 'The tag_requested_at of the tag that the receiver had at the time of the decision.';

-- Release 0.12.0 sent the tags of a prefix in the order of their versions, apart from rollbacks.
UPDATE deployments AS d
   SET tag_requested_at = 'epoch'::timestamptz + sent.nth * interval '1 second',
       tag_commit = CASE WHEN d.requested_event_id = d.event_id THEN d.commit_sha ELSE d.sent_sha END
  FROM (SELECT endpoint_id, repository_id, ref,
               row_number() OVER (PARTITION BY endpoint_id, repository_id, tag_prefix
                                  ORDER BY tag_version, requested_sequence) AS nth
          FROM deployments
         WHERE tag_prefix IS NOT NULL AND (requested_sequence > 0 OR forced_sequence > 0)) AS sent
 WHERE (d.endpoint_id, d.repository_id, d.ref) = (sent.endpoint_id, sent.repository_id, sent.ref);

-- The new order must not release a tag that was superseded just before the upgrade, and is still checked regularly.
UPDATE deployments SET due_at = NULL, decided_at = NULL
 WHERE tag_prefix IS NOT NULL AND state = 'superseded' AND due_at IS NOT NULL;

CREATE INDEX deployments_busy ON deployments (endpoint_id, repository_id, busy_until) WHERE busy_until IS NOT NULL;
CREATE INDEX deployments_current_tags ON deployments (endpoint_id, repository_id, tag_prefix, tag_requested_at)
    WHERE tag_requested_at IS NOT NULL;
CREATE INDEX deployments_requested_tags ON deployments (endpoint_id, repository_id, tag_prefix, requested_sequence)
    WHERE tag_prefix IS NOT NULL AND requested_sequence > 0;
CREATE INDEX deployments_forced_tags ON deployments (endpoint_id, repository_id, tag_prefix, forced_sequence)
    WHERE tag_prefix IS NOT NULL AND forced_sequence > 0;

CREATE FUNCTION surehook_mark_current_tag() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER deployments_request_tag BEFORE UPDATE OF busy_until ON deployments FOR EACH ROW
    WHEN (NEW.tag_prefix IS NOT NULL AND NEW.busy_until IS NOT NULL AND NEW.commit_sha IS NOT NULL
          AND NEW.requested_event_id IS NOT DISTINCT FROM NEW.event_id)
    EXECUTE FUNCTION surehook_mark_current_tag();
CREATE TRIGGER deployments_force_tag BEFORE UPDATE OF forced_sequence ON deployments FOR EACH ROW
    WHEN (NEW.tag_prefix IS NOT NULL) EXECUTE FUNCTION surehook_mark_current_tag();
