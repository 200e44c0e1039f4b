-- Neither this release nor 0.11.0 calls these functions.

DROP FUNCTION outbox_append_claimed, outbox_deduplicate_events, outbox_enqueue_and_claim, outbox_fan_out_single;
