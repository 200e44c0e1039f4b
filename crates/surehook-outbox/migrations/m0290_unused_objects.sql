-- Drops what only release 0.11.0 used, and marks the columns that only release 0.12.0 still names.

-- Every worker that can run on this schema asks the gate of a deploy hook.
DROP TRIGGER outbox_lanes_ungated_claim ON outbox_lanes;
DROP FUNCTION IF EXISTS outbox_refuse_ungated_claim, outbox_fan_out_staged, outbox_is_gone, outbox_warn_of_reused_key;

ALTER TABLE endpoints DROP COLUMN adaptive_timeout_ms, DROP COLUMN template_safe;
ALTER TABLE outbox_jobs DROP COLUMN cause_checked_id;

COMMENT ON COLUMN endpoints.slow_response_at IS 'Unused. Release 0.12.0 still names it when it corrects times.';
COMMENT ON COLUMN outbox_lanes.claimed_epoch IS 'Unused. Release 0.12.0 still writes it.';
