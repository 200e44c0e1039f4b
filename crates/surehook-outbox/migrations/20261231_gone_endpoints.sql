-- The alert endpoint_gone depended on the wording of state_reason.
--
-- The new column holds the reason instead of a flag, because a running 0.3.0 resumes and pauses endpoints without clearing it.
ALTER TABLE endpoints ADD COLUMN gone_reason text;
COMMENT ON COLUMN endpoints.gone_reason IS 'The state_reason of the last pause for 410 Gone. That pause lasts while the two are equal.';

CREATE FUNCTION outbox_is_gone(state_reason text, gone_reason text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT (state_reason = gone_reason OR starts_with(state_reason, 'it answered 410')) IS TRUE
$$;
COMMENT ON FUNCTION outbox_is_gone IS 'Whether an endpoint was paused for 410 Gone. Releases up to 0.3.0 store only their wording. Internal.';
