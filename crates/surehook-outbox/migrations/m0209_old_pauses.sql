-- Releases up to 0.3.0 marked a pause for 410 Gone only by its wording.
UPDATE endpoints SET gone_reason = state_reason
 WHERE state = 'paused' AND starts_with(state_reason, 'it answered 410') AND gone_reason IS DISTINCT FROM state_reason;
