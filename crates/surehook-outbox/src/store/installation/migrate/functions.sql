-- Pins the search_path of the outbox's functions, and makes the producer functions run as their owner.
-- This is repeatable rather than a migration, because CREATE OR REPLACE, a restore and a schema rename each undo a part of it.
--
-- Functions are listed because the schema can also hold the application's. Small SQL helpers are left out:
-- a setting would prevent their inlining, and they inherit the path of their caller.
DO $$
DECLARE
    -- Programs written for 0.1.0 enqueue with table privileges and PUBLIC's EXECUTE, so those functions keep running as the caller.
    -- That version had no --schema, so no such program uses an installation that was created with it.
    in_named_schema boolean := obj_description('surehook_migrations'::regclass, 'pg_class') LIKE '%--schema%';
    enqueue text[] := ARRAY[
        'outbox_enqueue(text, text, bytea, uuid, text, text)',
        'outbox_enqueue_many(text[], text[], bytea[], uuid[], text[], text[], text[], text[], integer[], text[], text[], text[], bytea[])'];
    -- A role that may insert rows needs no privilege to change their sequence.
    sequence_checks text[] := ARRAY['outbox_check_sequence', 'outbox_check_staged_id'];
    internal text[] := ARRAY[
        'outbox_advance_sequence', 'outbox_align_partition', 'outbox_align_partitions', 'outbox_list_grants',
        'outbox_scope_omits_pushes',
        'outbox_append_claimed', 'outbox_choose_staged', 'outbox_deduplicate_events', 'outbox_extend_lanes', 'outbox_fit_staged',
        'outbox_insert_deliveries', 'outbox_insert_events', 'outbox_match_events', 'outbox_move_staged',
        'outbox_payload_json', 'outbox_reset_for_tests',
        'outbox_has_few_endpoints', 'outbox_limit_batch', 'outbox_fan_out_single', 'outbox_fan_out_short', 'outbox_count_unmatched',
        'outbox_share_batch', 'outbox_store_idempotency_keys', 'outbox_take_turns', 'outbox_warn_of_reused_key',
        'outbox_database_identity', 'outbox_delivery_id', 'outbox_enqueue_and_claim', 'outbox_ensure_partitions',
        'outbox_fan_out', 'outbox_fan_out_staged', 'outbox_forget_lane_keys', 'outbox_make_lanes', 'outbox_record_events',
        'outbox_blank_credentials', 'outbox_oldest_head', 'outbox_record_removal',
        'outbox_describe_dead_letter', 'outbox_failure_cause', 'outbox_push_ref', 'outbox_set_lane_turn',
        'outbox_other_case_endpoints', 'outbox_scope_matches_any_case', 'surehook_is_forge_name', 'surehook_notify_schedule',
        'outbox_count_failure', 'outbox_describe_cause', 'outbox_end_backoff', 'outbox_follow_state_change',
        'outbox_publish_transition', 'outbox_reserved_event_endpoints', 'outbox_settle_failures', 'outbox_track_failures',
        'outbox_group_keys', 'outbox_is_excluded', 'outbox_matches_type_glob', 'outbox_type_keys', 'outbox_unscoped_endpoints',
        'outbox_listed_endpoints', 'outbox_wait_for_lane', 'surehook_check_producer', 'surehook_push_commits', 'surehook_push_field',
        'outbox_lane_subject', 'surehook_classify_missing_build', 'surehook_count_seen_build',
        'surehook_track_waiting_push', 'surehook_find_failure_of_build', 'surehook_mark_builds_of_failure',
        'surehook_record_alert_monitor', 'surehook_reject_forged_event', 'surehook_skip_further_build_alert'];
    signature regprocedure;
    runs_as_owner boolean;
BEGIN
    FOR signature, runs_as_owner IN SELECT to_regprocedure('outbox_publish(text, text, jsonb, uuid, text, text, text)')::oid, true
                                    UNION ALL SELECT to_regprocedure(unnest(enqueue))::oid, in_named_schema
                                    UNION ALL SELECT to_regproc(unnest(sequence_checks))::oid, true
                                    UNION ALL SELECT to_regproc(unnest(internal))::oid, false LOOP
        -- A restored backup can be older than this list.
        CONTINUE WHEN signature IS NULL;
        -- A function that an earlier release has left with another login must not stop the upgrade.
        CONTINUE WHEN (SELECT NOT pg_has_role(proowner, 'USAGE') AND prosecdef = runs_as_owner
                              AND format('search_path=%I, pg_temp', current_schema()) = ANY (proconfig)
                              AND (NOT runs_as_owner OR proacl IS NOT NULL)
                         FROM pg_proc WHERE oid = signature);
        -- Unless it is listed, pg_temp is searched first, and a caller's temporary table would replace ours.
        EXECUTE format('ALTER FUNCTION %s SET search_path = %I, pg_temp', signature, current_schema());
        IF runs_as_owner THEN
            EXECUTE format('ALTER FUNCTION %s SECURITY DEFINER', signature);
            EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM PUBLIC', signature);
        END IF;
    END LOOP;
END $$;
