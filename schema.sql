-- The current database schema, for reference. To install it, run `surehook migrate`.
--
-- Generated from the migrations by `python3 scripts/schema`. Do not edit. To change a function, copy its definition
-- into a new migration, edit it there, and regenerate this file.
--
-- Components: outbox (events and deliveries), repositories (Git state, tokens and alerts), surehook_server (objects
-- that need both), inbox (`surehook receive`).
-- Each lists its migrations, then its tables, views and functions by name, with their comments from the database.
--
-- Not shown: weekly partitions, initial rows, the surehook_migrations table, lz4 compression of payloads (used if the
-- server supports it), and the search_path and privileges that are set on functions after migrating by
-- crates/surehook-outbox/src/store/installation/migrate/functions.sql.

-- =====================================================================================================================
-- Component: outbox
-- =====================================================================================================================
-- Migrations, in application order:
--   1. crates/surehook-outbox/migrations/20261202_outbox.sql
--   2. crates/surehook-outbox/migrations/20261202_windows.sql
--   3. crates/surehook-outbox/migrations/20261202_retention.sql
--   4. crates/surehook-outbox/migrations/20261202_workers_lost.sql
--   5. crates/surehook-outbox/migrations/20261202_jobs.sql
--   6. crates/surehook-outbox/migrations/20261202_subscribers.sql
--   7. crates/surehook-outbox/migrations/20261203_backfill.sql
--   8. crates/surehook-outbox/migrations/20261203_enqueue.sql
--   9. crates/surehook-outbox/migrations/20261203_events_by_aggregate.sql
--  10. crates/surehook-outbox/migrations/20261221_attempts_by_place.sql
--  11. crates/surehook-outbox/migrations/20261221_enqueue_and_claim.sql
--  12. crates/surehook-outbox/migrations/20261221_enqueue.sql
--  13. crates/surehook-outbox/migrations/20261221_replays_wait.sql
--  14. crates/surehook-outbox/migrations/20261221_lanes_by_turn.sql
--  15. crates/surehook-outbox/migrations/20261222_weeks_unvacuumed.sql
--  16. crates/surehook-outbox/migrations/20261222_event_places.sql
--  17. crates/surehook-outbox/migrations/20261222_cheap_under_old_snapshots.sql
--  18. crates/surehook-outbox/migrations/20261222_letters_rest.sql
--  19. crates/surehook-outbox/migrations/20261223_letters_by_endpoint.sql
--  20. crates/surehook-outbox/migrations/20261223_claims_the_last.sql
--  21. crates/surehook-outbox/migrations/20261225_lanes_replica_identity.sql
--  22. crates/surehook-outbox/migrations/20261225_delivery_options.sql
--  23. crates/surehook-outbox/migrations/20261225_routing.sql
--  24. crates/surehook-outbox/migrations/20261225_linear_fan_out.sql
--  25. crates/surehook-outbox/migrations/20261225_publish.sql
--  26. crates/surehook-outbox/migrations/20261226_comments.sql
--  27. crates/surehook-outbox/migrations/20261226_decisions.sql
--  28. crates/surehook-outbox/migrations/20261226_history.sql
--  29. crates/surehook-outbox/migrations/20261226_encryption.sql
--  30. crates/surehook-outbox/migrations/20261226_allowed_ranges.sql
--  31. crates/surehook-outbox/migrations/20261227_template_encryption.sql
--  32. crates/surehook-outbox/migrations/20261228_failure_causes.sql
--  33. crates/surehook-outbox/migrations/20261229_compaction.sql
--  34. crates/surehook-outbox/migrations/20261229_reserved_events.sql
--  35. crates/surehook-outbox/migrations/20261229_outdated_pushes.sql
--  36. crates/surehook-outbox/migrations/20261229_response_headers.sql
--  37. crates/surehook-outbox/migrations/20261229_build_deadlines.sql
--  38. crates/surehook-outbox/migrations/20261229_worker_versions.sql
--  39. crates/surehook-outbox/migrations/20261230_scopes.sql
--  40. crates/surehook-outbox/migrations/20261230_client_certificates.sql
--  41. crates/surehook-outbox/migrations/20261230_fan_out_steps.sql
--  42. crates/surehook-outbox/migrations/20261230_relayed_events.sql
--  43. crates/surehook-outbox/migrations/20261231_expected_pull_requests.sql
--  44. crates/surehook-outbox/migrations/20261231_gone_endpoints.sql
--  45. crates/surehook-outbox/migrations/20261231_caseless_names.sql
--  46. crates/surehook-outbox/migrations/20261231_event_type_globs.sql
--  47. crates/surehook-outbox/migrations/20261231_move_staged.sql
--  48. crates/surehook-outbox/migrations/20270101_retained_settings.sql
--  49. crates/surehook-outbox/migrations/20270102_builds_per_ref.sql
--  50. crates/surehook-outbox/migrations/20270102_cause_codes.sql
--  51. crates/surehook-outbox/migrations/20270102_excluded_scopes.sql
--  52. crates/surehook-outbox/migrations/20270103_owners.sql
--  53. crates/surehook-outbox/migrations/20270103_failing_endpoints.sql
--  54. crates/surehook-outbox/migrations/20270103_fair_fan_out.sql
--  55. crates/surehook-outbox/migrations/20270103_dropped_events.sql
--  56. crates/surehook-outbox/migrations/20270103_erasure.sql
--  57. crates/surehook-outbox/migrations/20270103_application_tests.sql
--  58. crates/surehook-outbox/migrations/m0119_send_mode.sql
--  59. crates/surehook-outbox/migrations/m0121_worker.sql
--  60. crates/surehook-outbox/migrations/m0122_owner_events.sql
--  61. crates/surehook-outbox/migrations/m0124_unique_ids.sql
--  62. crates/surehook-outbox/migrations/m0125_owner_boundaries.sql
--  63. crates/surehook-outbox/migrations/m0127_withheld.sql
--  64. crates/surehook-outbox/migrations/m0129_expect_builds.sql
--  65. crates/surehook-outbox/migrations/m0135_overtaking.sql
--  66. crates/surehook-outbox/migrations/m0136_missed_events.sql
--  67. crates/surehook-outbox/migrations/m0141_oldest_head.sql
--  68. crates/surehook-outbox/migrations/m0154_proxy_failures.sql
--  69. crates/surehook-outbox/migrations/m0155_staged_indexes.sql
--  70. crates/surehook-outbox/migrations/m0157_one_staging_trigger.sql
--  71. crates/surehook-outbox/migrations/m0158_removed_history.sql
--  72. crates/surehook-outbox/migrations/m0159_merged_partitions.sql
--  73. crates/surehook-outbox/migrations/m0161_expired_history.sql
--  74. crates/surehook-outbox/migrations/m0176_partition_owners.sql
--  75. crates/surehook-outbox/migrations/m0177_kept_events.sql
--  76. crates/surehook-outbox/migrations/m0184_alert_follow_ups.sql
--  77. crates/surehook-outbox/migrations/m0185_short_fan_out.sql
--  78. crates/surehook-outbox/migrations/m0186_partition_grants.sql
--  79. crates/surehook-outbox/migrations/m0192_alert_updates.sql

-- The endpoints with an owner or disable_after_s whose requests have failed since their last success.
CREATE TABLE endpoint_failures (
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- When the first of those requests started.
    began_at timestamp with time zone NOT NULL,
    -- When the latest one failed.
    failed_at timestamp with time zone NOT NULL,
    -- That time, as outbox_uptime.uptime_s.
    failed_at_uptime_s double precision NOT NULL,
    -- The time between those failures that counts toward disable_after_s.
    counted_s double precision NOT NULL DEFAULT 0,
    -- The cause code of the latest one, such as http_500 or dns.
    cause text NOT NULL,
    -- The last transition: failing or disabled. NULL while the failure may be brief.
    reported text,
    CONSTRAINT endpoint_failures_pkey PRIMARY KEY (endpoint_id),
    CONSTRAINT endpoint_failures_counted_s_check CHECK (counted_s >= 0::double precision),
    CONSTRAINT endpoint_failures_reported_check CHECK (reported = ANY (ARRAY['failing'::text, 'disabled'::text]))
) WITH (fillfactor=50);

-- The last successful delivery of each endpoint that has had one.
CREATE TABLE endpoint_successes (
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- When a delivery last succeeded. Updated at most about once a second.
    last_success_at timestamp with time zone NOT NULL,
    CONSTRAINT endpoint_successes_pkey PRIMARY KEY (endpoint_id)
) WITH (fillfactor=50);

-- Webhook destinations. Removed endpoints are kept, because history refers to them.
CREATE TABLE endpoints (
    -- Random, so that ids are not reused after a restore.
    endpoint_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- Unique among the endpoints that are not removed.
    name text NOT NULL,
    -- An absolute http or https URL, or subscriber:NAME for a handler in the worker's process. It can be empty if send
    -- is never.
    url text NOT NULL,
    -- If set, only events of this aggregate match.
    aggregate_id text,
    -- If set, only aggregate names in this group match (team matches team/app). With neither scope column set, all
    -- aggregates match.
    aggregate_group text,
    -- The subscribed event types, as names or globs. NULL: all except surehook.* events.
    event_types text[],
    -- The payload format. native sends the event's payload unchanged.
    format text NOT NULL DEFAULT 'native'::text,
    -- Custom request headers, by name. Validated when saved, and never override the webhook's own.
    headers jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- The primary secret: X-Signature and webhook-signature are made with it.
    secret text,
    -- During a rotation: a second secret, whose webhook-signature is sent too.
    secret_next text,
    -- active, paused (deliveries are queued but not sent) or removed.
    state text NOT NULL DEFAULT 'active'::text,
    -- Why the endpoint is paused.
    state_reason text,
    -- If false, each event gets its own lane and deliveries are unordered.
    ordered boolean NOT NULL DEFAULT true,
    -- After a dead letter, skip continues with the lane's next delivery, and block stops the lane until an operator
    -- acts.
    on_dead text NOT NULL DEFAULT 'skip'::text,
    -- What a 409 response means. success: a duplicate. strike: a rejection. auto: a duplicate if the receiver says so
    -- or the delivery may have arrived before.
    conflict text NOT NULL DEFAULT 'auto'::text,
    -- Whether loopback and private addresses are allowed.
    allow_private boolean NOT NULL DEFAULT false,
    -- The timeout of one attempt, from connecting to the end of the response, in milliseconds.
    timeout_ms integer NOT NULL DEFAULT 10000,
    -- The longest wait between two attempts, in milliseconds.
    retry_max_delay_ms integer NOT NULL DEFAULT 300000,
    -- Rejected attempts before a delivery is dead-lettered.
    max_attempts integer NOT NULL DEFAULT 5,
    -- Timeouts or connection failures before a delivery is dead-lettered. Counted only while other deliveries succeed.
    max_unanswered integer NOT NULL DEFAULT 20,
    -- If true, transient failures count toward max_unanswered even while no other delivery succeeds.
    count_every_silence boolean NOT NULL DEFAULT false,
    -- A delivery is dead-lettered if it fails this many seconds or more after its first attempt.
    max_age_s integer NOT NULL DEFAULT 259200,
    -- The maximum number of concurrent requests per worker process.
    in_flight_max integer NOT NULL DEFAULT 256,
    -- When it was added.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When a setting last changed.
    updated_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The maximum number of requests per second per worker process. NULL: no limit.
    rate_max_per_s integer,
    -- The percent-encoded user:password of the URL, sent as Basic authentication. Kept out of url, which is displayed
    -- and copied.
    url_credentials text,
    -- PEM certificates trusted for this endpoint in addition to the system roots.
    ca_certificates text,
    -- HTTP statuses that count as success in addition to 2xx.
    accept_statuses integer[] NOT NULL DEFAULT '{}'::integer[],
    -- Text sent before the digest in X-Signature.
    signature_prefix text,
    -- timeout_ms was set explicitly. The timeout adapts only if this is false and timeout_ms has its default.
    timeout_fixed boolean NOT NULL DEFAULT false,
    -- The timeout that workers have adapted to, in milliseconds. NULL: timeout_ms.
    adaptive_timeout_ms integer,
    -- When a response last took longer than the default timeout.
    slow_response_at timestamp with time zone,
    -- Settings for the application's router, such as filters and templates. NULL: the endpoint needs no router.
    routing jsonb,
    -- The master key of ciphertext, or none.
    key_id text NOT NULL DEFAULT 'none'::text,
    -- The encrypted url, url_credentials, headers, secret and secret_next. If it is set, those columns are empty or
    -- masked.
    ciphertext text,
    -- Private networks that the URL may resolve to although allow_private is false.
    allowed_ranges cidr[] NOT NULL DEFAULT '{}'::cidr[],
    -- The URL template, if routing has /*** in its place, and the keys of the :path headers rendered from it. Encrypted
    -- with key_id.
    template_secrets text,
    -- A glob for the context of the commit status that each delivered push must get. NULL: none is expected.
    expect_status text,
    -- The deadline for the first such status, from the delivery. NULL: 5 minutes.
    expect_within_s integer,
    -- The deadline for a final status, from the delivery. NULL: there is none.
    expect_result_within_s integer,
    -- Applies only if aggregate_group is (multiple). An event must match one element: {aggregate_id}, or {glob, prefix,
    -- regex}, where the name starts with prefix (at most 64 characters) and its remainder matches regex.
    scopes jsonb,
    -- The PEM certificate chain that is presented to the receiver, leaf first.
    client_certificate text,
    -- The PEM private key of client_certificate. Encrypted with client_key_id.
    client_key text,
    -- The master key of client_key, or none.
    client_key_id text,
    -- The delivered pull requests that must get the status expect_status: all, no-forks or none.
    expect_pull_requests text NOT NULL DEFAULT 'all'::text,
    -- The state_reason of the last pause for 410 Gone. That pause lasts while the two are equal.
    gone_reason text,
    -- The text that the filter safe exempts from escaping in a template: own-text, none or all.
    template_safe text NOT NULL DEFAULT 'own-text'::text,
    -- The values that an upgrade has set to keep the behavior of an earlier release, by column. A manifest that omits
    -- such a setting does not reset that value.
    retained_settings jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- Whether refs that are pushed to one commit together need a build for each ref, or one for the commit.
    expect_build_per text NOT NULL DEFAULT 'ref'::text,
    -- An event must match none of these elements, which are like those of scopes. Applies only if scopes has the
    -- aggregate_id (exclusions).
    excluded_scopes jsonb,
    -- The customer that the endpoint and its log belong to, as the application names them. NULL: the operator. Once
    -- set, surehook never changes it.
    owner text,
    -- The endpoint is disabled after failing for this many seconds without a success. NULL: never.
    disable_after_s integer,
    -- When it was disabled. A disabled endpoint is paused, and new events get no delivery to it.
    disabled_at timestamp with time zone,
    -- When it was last resumed. Earlier failures do not count toward disable_after_s.
    resumed_at timestamp with time zone,
    -- always, if-missing or never. Workers withhold the events of repositories with if-missing, and all events with
    -- never, except for redeliveries and replays.
    send text NOT NULL DEFAULT 'always'::text,
    -- How a 404 counts: auto is a transient failure if the URL has worked, and reject is always a rejection.
    not_found text NOT NULL DEFAULT 'auto'::text,
    -- When the URL last changed. Earlier successes were those of another URL.
    url_changed_at timestamp with time zone,
    -- No scope was given, so OWNER/* stands for the events of the owner, which include no pushes.
    has_default_scope boolean NOT NULL DEFAULT false,
    -- all, or usual: a build is missing only if the CI server has built that kind of update in that repository.
    expect_builds text NOT NULL DEFAULT 'all'::text,
    -- When it was disabled, if it has been resumed and has not caught up since.
    missed_since timestamp with time zone,
    CONSTRAINT endpoints_pkey PRIMARY KEY (endpoint_id),
    CONSTRAINT endpoints_use_master_key FOREIGN KEY (key_id) REFERENCES outbox_master_key(key_id) DEFERRABLE,
    CONSTRAINT endpoints_accept_statuses_check CHECK ((200 <= ALL (accept_statuses)) AND (599 >= ALL (accept_statuses))
        AND array_position(accept_statuses, NULL::integer) IS NULL),
    CONSTRAINT endpoints_adaptive_timeout_ms_check CHECK (adaptive_timeout_ms >= 100 AND adaptive_timeout_ms <= 120000),
    CONSTRAINT endpoints_aggregate_group_check CHECK (aggregate_group <> ''::text),
    CONSTRAINT endpoints_allowed_ranges_check CHECK (array_position(allowed_ranges, NULL::cidr) IS NULL),
    CONSTRAINT endpoints_ca_certificates_check CHECK (ca_certificates <> ''::text),
    CONSTRAINT endpoints_client_key_uses_master_key CHECK ((num_nulls(client_certificate, client_key,
        client_key_id) = ANY (ARRAY[0, 3])) AND client_key_id = key_id),
    CONSTRAINT endpoints_conflict_check CHECK (conflict = ANY (ARRAY['auto'::text, 'success'::text, 'strike'::text])),
    CONSTRAINT endpoints_disable_after_s_check CHECK (disable_after_s >= 1 AND disable_after_s <= 31536000),
    CONSTRAINT endpoints_event_types_check CHECK (cardinality(event_types) > 0),
    CONSTRAINT endpoints_excluded_scopes_check CHECK (jsonb_typeof(excluded_scopes) = 'array'::text),
    CONSTRAINT endpoints_expect_build_per_check CHECK (expect_build_per = ANY (ARRAY['ref'::text, 'commit'::text])),
    CONSTRAINT endpoints_expect_builds_check CHECK (expect_builds = ANY (ARRAY['all'::text, 'usual'::text])),
    CONSTRAINT endpoints_expect_pull_requests_check CHECK (expect_pull_requests = ANY (ARRAY['all'::text,
        'no-forks'::text, 'none'::text])),
    CONSTRAINT endpoints_expect_result_within_s_check CHECK (expect_result_within_s >= 1
        AND expect_result_within_s <= 604800),
    CONSTRAINT endpoints_expect_status_check CHECK (expect_status <> ''::text),
    CONSTRAINT endpoints_expect_within_s_check CHECK (expect_within_s >= 1 AND expect_within_s <= 604800),
    CONSTRAINT endpoints_format_check CHECK (format ~ '^[a-z][a-z0-9_-]{0,31}$'::text),
    CONSTRAINT endpoints_headers_check CHECK (jsonb_typeof(headers) = 'object'::text),
    CONSTRAINT endpoints_in_flight_max_check CHECK (in_flight_max >= 1 AND in_flight_max <= 2048),
    CONSTRAINT endpoints_max_age_s_check CHECK (max_age_s >= 1 AND max_age_s <= 31536000),
    CONSTRAINT endpoints_max_attempts_check CHECK (max_attempts >= 1 AND max_attempts <= 1000),
    CONSTRAINT endpoints_max_unanswered_check CHECK (max_unanswered >= 1 AND max_unanswered <= 100000),
    CONSTRAINT endpoints_name_check CHECK (name ~ '^[A-Za-z0-9][A-Za-z0-9._-]{0,99}$'::text),
    CONSTRAINT endpoints_not_found_check CHECK (not_found = ANY (ARRAY['auto'::text, 'reject'::text])),
    CONSTRAINT endpoints_on_dead_check CHECK (on_dead = ANY (ARRAY['skip'::text, 'block'::text])),
    CONSTRAINT endpoints_one_scope CHECK (aggregate_id IS NULL OR aggregate_group IS NULL),
    CONSTRAINT endpoints_owner_check CHECK (char_length(owner) >= 1 AND char_length(owner) <= 255
        AND owner !~ '[\x01-\x1f\x7f/*?[\]{}\\]|^[! ]| $'::text),
    CONSTRAINT endpoints_plain_or_encrypted CHECK (state = 'removed'::text OR key_id = 'none'::text
        AND secret IS NOT NULL AND ciphertext IS NULL OR key_id <> 'none'::text AND ciphertext IS NOT NULL
        AND secret IS NULL AND secret_next IS NULL AND headers = '{}'::jsonb
        AND url ~ '^(subscriber:.*|https?://[^/]*/([*]{3})?)?$'::text AND COALESCE(url_credentials,
        '***'::text) = '***'::text),
    CONSTRAINT endpoints_rate_max_per_s_check CHECK (rate_max_per_s >= 1 AND rate_max_per_s <= 100000),
    CONSTRAINT endpoints_retained_settings_check CHECK (jsonb_typeof(retained_settings) = 'object'::text),
    CONSTRAINT endpoints_retry_max_delay_ms_check CHECK (retry_max_delay_ms >= 10 AND retry_max_delay_ms <= 86400000),
    CONSTRAINT endpoints_routing_check CHECK (jsonb_typeof(routing) = 'object'::text),
    CONSTRAINT endpoints_scopes_check CHECK (jsonb_typeof(scopes) = 'array'::text),
    CONSTRAINT endpoints_secret_check CHECK (octet_length(secret) >= 1 AND octet_length(secret) <= 512),
    CONSTRAINT endpoints_secret_next_check CHECK (octet_length(secret_next) >= 1 AND octet_length(secret_next) <= 512),
    CONSTRAINT endpoints_send_check CHECK (send = ANY (ARRAY['always'::text, 'if-missing'::text, 'never'::text])),
    CONSTRAINT endpoints_signature_prefix_check CHECK (signature_prefix = 'sha256='::text),
    CONSTRAINT endpoints_state_check CHECK (state = ANY (ARRAY['active'::text, 'paused'::text, 'removed'::text])),
    CONSTRAINT endpoints_template_safe_check CHECK (template_safe = ANY (ARRAY['own-text'::text, 'none'::text,
        'all'::text])),
    CONSTRAINT endpoints_timeout_ms_check CHECK (timeout_ms >= 100 AND timeout_ms <= 120000),
    CONSTRAINT endpoints_url_check CHECK ((url ~ '^https?://'::text
        OR url ~ '^subscriber:[A-Za-z0-9][A-Za-z0-9._-]{0,99}$'::text AND format = 'native'::text OR url = ''::text
        AND send = 'never'::text) AND octet_length(url) <= 2048),
    CONSTRAINT endpoints_url_credentials_check CHECK (octet_length(url_credentials) >= 1
        AND octet_length(url_credentials) <= 2048)
);
CREATE INDEX endpoints_by_event_type ON endpoints USING gin (outbox_type_keys(event_types) COLLATE "C") WITH (fastupdate=off)
    WHERE aggregate_id IS NULL AND aggregate_group IS NULL;
CREATE INDEX endpoints_by_listed_scope ON endpoints USING gin ((jsonb_path_query_array(scopes,
    '$[*]."aggregate_id"'::jsonpath) || jsonb_path_query_array(scopes,
    '$[*]."prefix"'::jsonpath))) WITH (fastupdate=off) WHERE scopes IS NOT NULL;
CREATE INDEX endpoints_by_lowercase_prefix ON endpoints USING gin ((lower(jsonb_path_query_array(scopes,
    '$[*]."prefix"'::jsonpath)::text COLLATE "C")::jsonb)) WITH (fastupdate=off) WHERE scopes IS NOT NULL;
CREATE INDEX endpoints_by_owner ON endpoints (owner) WHERE owner IS NOT NULL;
CREATE INDEX endpoints_by_scope ON endpoints (aggregate_id) WHERE state <> 'removed'::text;
CREATE INDEX endpoints_by_scope_key ON endpoints (outbox_scope_key(state, aggregate_id, aggregate_group,
    scopes) COLLATE "C");
CREATE INDEX endpoints_by_scope_start ON endpoints (COALESCE(aggregate_id, "left"(aggregate_group,
    500) || '/'::text) COLLATE "C") WHERE state <> 'removed'::text;
CREATE INDEX endpoints_disabled ON endpoints (endpoint_id) WHERE disabled_at IS NOT NULL;
CREATE UNIQUE INDEX endpoints_name_key ON endpoints (name) WHERE state <> 'removed'::text;
CREATE TRIGGER endpoints_blank_credentials BEFORE UPDATE ON endpoints FOR EACH ROW WHEN (new.state = 'removed'::text)
    EXECUTE FUNCTION outbox_blank_credentials();
CREATE TRIGGER endpoints_state_changed BEFORE UPDATE OF state ON endpoints FOR EACH ROW WHEN (new.state <> old.state)
    EXECUTE FUNCTION outbox_follow_state_change();

-- An append-only log of delivery attempts.
CREATE TABLE outbox_attempts (
    -- The lane.
    lane_id bigint NOT NULL,
    -- The delivery in the lane.
    seq bigint NOT NULL,
    -- The number of requests made for this lane position, including this one.
    attempt integer NOT NULL,
    -- The id that was sent.
    delivery_id uuid NOT NULL,
    -- success: 2xx or an accepted status; conflict: 409 for a duplicate; strike: rejected; unanswered: no response;
    -- busy: a transient status such as 429 or 503; gone: 410; not_sent: no request was made.
    outcome text NOT NULL,
    -- Set on the row that ends the delivery: published, failed or skipped.
    ends text,
    -- The HTTP status, if there was a response.
    status_code integer,
    -- The error message. NULL on success.
    error text,
    -- The first bytes of the response body.
    response_body bytea,
    -- When the request began, by the database clock.
    started_at timestamp with time zone NOT NULL,
    -- How long it took, in milliseconds.
    duration_ms integer NOT NULL,
    -- The worker that made it.
    worker uuid,
    -- When it was recorded; the storage partition.
    created_at timestamp with time zone NOT NULL,
    -- Why there was no HTTP response: unreachable, dns, certificate, private_address, timeout, not_sent or other. NULL
    -- if there was one, and in rows that releases before 0.3.0 wrote.
    cause text,
    -- Up to 4 KiB of response headers as "name: value" lines, without credentials. Deleted together with response_body.
    response_headers bytea,
    -- A more precise code for cause, such as connection_refused or certificate_expired, or withheld if the delivery was
    -- skipped because of endpoints.send. NULL if none is known.
    cause_code text,
    CONSTRAINT outbox_attempts_pkey PRIMARY KEY (lane_id, seq, attempt, created_at),
    CONSTRAINT outbox_attempts_attempt_check CHECK (attempt >= 0),
    CONSTRAINT outbox_attempts_duration_ms_check CHECK (duration_ms >= 0),
    CONSTRAINT outbox_attempts_ends CHECK (ends IS DISTINCT FROM 'published'::text
        OR (outcome = ANY (ARRAY['success'::text, 'conflict'::text]))),
    CONSTRAINT outbox_attempts_ends_check CHECK (ends = ANY (ARRAY['published'::text, 'failed'::text,
        'skipped'::text])),
    CONSTRAINT outbox_attempts_outcome_check CHECK (outcome = ANY (ARRAY['success'::text, 'conflict'::text,
        'strike'::text, 'unanswered'::text, 'busy'::text, 'gone'::text, 'not_sent'::text])),
    CONSTRAINT outbox_attempts_status_code_check CHECK (status_code >= 100 AND status_code <= 999),
    CONSTRAINT outbox_attempts_success CHECK ((outcome <> ALL (ARRAY['success'::text, 'conflict'::text]))
        OR NOT ends IS DISTINCT FROM 'published'::text)
) PARTITION BY RANGE (created_at);
CREATE INDEX outbox_attempts_by_time ON outbox_attempts (created_at) WHERE duration_ms >= 0;
CREATE INDEX outbox_attempts_skipped ON outbox_attempts (created_at) WHERE ends = 'skipped'::text;

-- Immutable renderings of events in formats other than native.
CREATE TABLE outbox_bodies (
    -- The event.
    event_id uuid NOT NULL,
    -- The format of the endpoints that get this body.
    format text NOT NULL,
    -- Distinguishes the webhooks of one event in one format, such as create and push.
    webhook_name text NOT NULL,
    -- Request headers of that format, name to value.
    headers jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- The exact bytes that are signed and sent.
    body bytea NOT NULL,
    -- The event's creation time, which selects the storage partition.
    created_at timestamp with time zone NOT NULL,
    CONSTRAINT outbox_bodies_pkey PRIMARY KEY (event_id, format, webhook_name, created_at),
    CONSTRAINT outbox_bodies_format_check CHECK (format <> 'native'::text),
    CONSTRAINT outbox_bodies_headers_check CHECK (jsonb_typeof(headers) = 'object'::text)
) PARTITION BY RANGE (created_at);

-- The deliveries of each lane: append-only and numbered without gaps. A replay is appended with the same delivery id.
CREATE TABLE outbox_deliveries (
    -- The lane.
    lane_id bigint NOT NULL,
    -- The position in the lane.
    seq bigint NOT NULL,
    -- Sent as X-Webhook-Id and webhook-id: made from endpoint, event and webhook name, the same at every retry and
    -- replay.
    delivery_id uuid NOT NULL,
    -- The event.
    event_id uuid NOT NULL,
    -- The event's creation time, which locates its storage partition.
    event_created_at timestamp with time zone NOT NULL,
    -- Which webhook of the event; the event type in the native format.
    webhook_name text NOT NULL,
    -- The partition key of the event.
    aggregate_id text NOT NULL,
    -- Whether this is a replay, whose body is in outbox_dlq, or a redelivery.
    replay boolean NOT NULL DEFAULT false,
    -- When it was enqueued; the storage partition.
    created_at timestamp with time zone NOT NULL,
    -- The event's original ctid in its partition. Only a hint: readers fall back to event_id.
    event_place tid,
    -- Whether this is a redelivery under a new id, for which replay is false. Releases up to 0.6.0 do not set it.
    has_new_id boolean NOT NULL DEFAULT false,
    CONSTRAINT outbox_deliveries_pkey PRIMARY KEY (lane_id, seq, created_at),
    CONSTRAINT outbox_deliveries_seq_check CHECK (seq > 0)
) PARTITION BY RANGE (created_at);
CREATE INDEX outbox_deliveries_by_aggregate ON outbox_deliveries (aggregate_id COLLATE "C", created_at)
    WHERE aggregate_id IS NOT NULL;
CREATE INDEX outbox_deliveries_by_event ON outbox_deliveries (event_id);
CREATE INDEX outbox_deliveries_by_id ON outbox_deliveries (delivery_id);
CREATE INDEX outbox_deliveries_by_time ON outbox_deliveries (created_at) WHERE aggregate_id <> ''::text;
CREATE INDEX outbox_deliveries_late_by_time ON outbox_deliveries (created_at) WHERE created_at <> event_created_at
    AND octet_length(aggregate_id) > 0;
CREATE INDEX outbox_deliveries_of_older_events ON outbox_deliveries (event_created_at)
    WHERE event_created_at < created_at;

-- Dead letters. Each has a copy of its body and headers, so it can be inspected and replayed after its event is
-- deleted.
CREATE TABLE outbox_dlq (
    -- The failed delivery. A replay keeps this id.
    delivery_id uuid NOT NULL,
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- The endpoint's name at the time of failure.
    endpoint_name text NOT NULL,
    -- The endpoint's URL at the time of failure.
    url text NOT NULL,
    -- The lane it was in and will be replayed in.
    ordering_key text NOT NULL,
    -- The event.
    event_id uuid NOT NULL,
    -- Its type.
    event_type text NOT NULL,
    -- Its partition key.
    aggregate_id text NOT NULL,
    -- The name of the aggregate.
    aggregate_name text NOT NULL,
    -- Which webhook of the event.
    webhook_name text NOT NULL,
    -- The format of the body.
    format text NOT NULL,
    -- Headers of the format.
    headers jsonb NOT NULL,
    -- The exact bytes; NULL only where they were lost (row_missing) or erased.
    body bytea,
    -- Why the delivery was dead-lettered.
    reason text NOT NULL,
    -- Requests made, all replays included.
    attempts integer NOT NULL,
    -- The last HTTP status, if there was a response.
    last_status_code integer,
    -- The last error message.
    last_error text,
    -- The lane in which the delivery failed.
    lane_id bigint NOT NULL,
    -- The position in that lane.
    seq bigint NOT NULL,
    -- When the event was created.
    event_created_at timestamp with time zone NOT NULL,
    -- When the delivery was last dead-lettered.
    failed_at timestamp with time zone NOT NULL,
    -- dead, replaying, delivered (a replay succeeded), replaced (sent again with a new id) or dismissed (by an
    -- operator).
    state text NOT NULL DEFAULT 'dead'::text,
    -- The number of replays.
    replays integer NOT NULL DEFAULT 0,
    -- When the row last changed.
    updated_at timestamp with time zone NOT NULL,
    -- The new delivery id, if it was replaced.
    replaced_by uuid,
    -- The class of the last failure, such as http_500, timeout or dns. Set by a trigger.
    cause text NOT NULL DEFAULT 'other'::text,
    -- The created_at of the failed row of outbox_deliveries. Set by a trigger.
    queued_at timestamp with time zone,
    -- The cause_code of the last attempt. Set by a trigger.
    cause_code text,
    -- A newer event about the same ref or pull request was delivered to the endpoint or withheld from it, so this dead
    -- letter causes no alert.
    is_outdated boolean NOT NULL DEFAULT false,
    -- A purge has removed body.
    is_erased boolean NOT NULL DEFAULT false,
    -- A release before 0.9.0 has removed the history that shows whether it is outdated, so only a forced replay sends
    -- it.
    may_be_outdated boolean NOT NULL DEFAULT false,
    CONSTRAINT outbox_dlq_pkey PRIMARY KEY (delivery_id),
    CONSTRAINT outbox_dlq_attempts_check CHECK (attempts >= 0),
    CONSTRAINT outbox_dlq_body CHECK (body IS NOT NULL OR reason = 'row_missing'::text OR is_erased),
    CONSTRAINT outbox_dlq_headers_check CHECK (jsonb_typeof(headers) = 'object'::text),
    CONSTRAINT outbox_dlq_reason_check CHECK (reason = ANY (ARRAY['max_attempts'::text, 'max_unanswered'::text,
        'max_age'::text, 'row_missing'::text, 'crashed_worker'::text])),
    CONSTRAINT outbox_dlq_replaced CHECK ((replaced_by IS NOT NULL) = (state = 'replaced'::text)),
    CONSTRAINT outbox_dlq_replays_check CHECK (replays >= 0),
    CONSTRAINT outbox_dlq_state_check CHECK (state = ANY (ARRAY['dead'::text, 'replaying'::text, 'delivered'::text,
        'replaced'::text, 'dismissed'::text]))
);
CREATE INDEX outbox_dlq_by_aggregate ON outbox_dlq (aggregate_id, failed_at);
CREATE INDEX outbox_dlq_by_cause ON outbox_dlq (cause, endpoint_id, failed_at);
CREATE INDEX outbox_dlq_by_endpoint ON outbox_dlq (endpoint_id, failed_at);
CREATE INDEX outbox_dlq_by_owner ON outbox_dlq (lower("left"(split_part(aggregate_name, '/'::text, 1),
    255) COLLATE "C")) WHERE strpos(aggregate_name, '/'::text) > 0 AND NOT is_erased;
CREATE INDEX outbox_dlq_by_queue_time ON outbox_dlq (queued_at, endpoint_id) WHERE state = 'dead'::text;
CREATE INDEX outbox_dlq_by_reason ON outbox_dlq (reason, failed_at);
CREATE INDEX outbox_dlq_by_state ON outbox_dlq (state, failed_at) WHERE state <> 'dead'::text;
CREATE INDEX outbox_dlq_by_time ON outbox_dlq (failed_at);
CREATE INDEX outbox_dlq_counts ON outbox_dlq (endpoint_id, cause) WHERE state = 'dead'::text;
CREATE INDEX outbox_dlq_dead ON outbox_dlq (failed_at) WHERE state = 'dead'::text;
CREATE INDEX outbox_dlq_in_order ON outbox_dlq (event_created_at, lane_id, seq, delivery_id) WHERE state = 'dead'::text;
CREATE INDEX outbox_dlq_of_endpoint ON outbox_dlq (endpoint_id, failed_at) INCLUDE (reason) WHERE state = 'dead'::text;
CREATE INDEX outbox_dlq_replaying ON outbox_dlq (endpoint_id) WHERE state = 'replaying'::text;
CREATE INDEX outbox_dlq_settled ON outbox_dlq (updated_at) WHERE state <> ALL (ARRAY['dead'::text, 'replaying'::text]);
CREATE TRIGGER outbox_dlq_describe BEFORE INSERT OR UPDATE OF failed_at, reason, last_status_code,
    last_error ON outbox_dlq FOR EACH ROW EXECUTE FUNCTION outbox_describe_dead_letter();

-- Immutable events, each committed or staged together with the change that it describes. Partitioned by week for
-- storage only.
CREATE TABLE outbox_events (
    -- A permanent id. A ref update that is captured again gets the same id.
    event_id uuid NOT NULL,
    -- The event type, such as RepositoryPushed.
    event_type text NOT NULL,
    -- The logical PARTITION KEY: events of one aggregate are ordered, and data could be sharded by it. For
    -- RepositoryPushed, the repository id.
    aggregate_id text NOT NULL,
    -- The aggregate's display name. Group endpoints match it by path prefix.
    aggregate_name text NOT NULL,
    -- Selects the lane. Defaults to aggregate_id.
    ordering_key text NOT NULL,
    -- The exact bytes of the native body.
    payload bytea NOT NULL,
    -- The database time, read while the lanes are locked so that it follows their order.
    created_at timestamp with time zone NOT NULL,
    -- Orders the events of one call, which share created_at. 0 in rows that predate this column.
    position_in_call integer NOT NULL DEFAULT 0,
    -- The router's decisions when the event was recorded, by endpoint id: {"webhooks": [names]}, with a "reason" if
    -- there are none.
    routes jsonb,
    -- A purge has emptied payload. The event is never sent again.
    is_erased boolean NOT NULL DEFAULT false,
    CONSTRAINT outbox_events_pkey PRIMARY KEY (event_id, created_at),
    CONSTRAINT outbox_events_aggregate_id_check CHECK (aggregate_id <> ''::text AND octet_length(aggregate_id) <= 500),
    CONSTRAINT outbox_events_event_type_check CHECK (event_type <> ''::text AND octet_length(event_type) <= 200),
    CONSTRAINT outbox_events_ordering_key_check CHECK (octet_length(ordering_key) <= 500)
) PARTITION BY RANGE (created_at);
CREATE INDEX outbox_events_by_aggregate ON outbox_events (aggregate_id, created_at) WHERE aggregate_id IS NOT NULL;
CREATE INDEX outbox_events_by_commit ON outbox_events USING gin (surehook_push_commits(payload,
    7) COLLATE "C") WITH (fastupdate=off) WHERE event_type = 'RepositoryPushed'::text
    OR POSITION(('\x22726566732f'::bytea) IN (payload)) > 0;
CREATE INDEX outbox_events_by_key ON outbox_events (ordering_key, created_at) WHERE ordering_key <> aggregate_id;
CREATE INDEX outbox_events_by_owner ON outbox_events (lower("left"(split_part(aggregate_name, '/'::text, 1),
    255) COLLATE "C"), created_at) WHERE strpos(aggregate_name, '/'::text) > 0 AND NOT is_erased;
CREATE INDEX outbox_events_by_ref ON outbox_events (surehook_push_field(payload, 'ref'::text) COLLATE "C", created_at)
    WHERE event_type = 'RepositoryPushed'::text;
CREATE INDEX outbox_events_by_repository_ref ON outbox_events (((aggregate_id || ' '::text) || surehook_push_field(payload,
    'ref'::text)) COLLATE "C", created_at) WHERE event_type = 'RepositoryPushed'::text;
CREATE INDEX outbox_events_by_sequence ON outbox_events (aggregate_id COLLATE "C", lpad(surehook_push_field(payload,
    'sequence'::text), 19, '0'::text) COLLATE "C") WHERE event_type = 'RepositoryPushed'::text;
CREATE INDEX outbox_events_by_time ON outbox_events (created_at) WHERE position_in_call >= 0;
CREATE INDEX outbox_events_by_type ON outbox_events (event_type COLLATE "C", created_at)
    WHERE octet_length(event_type) > 0;
CREATE TRIGGER outbox_events_reserved AFTER INSERT ON outbox_events FOR EACH ROW
    WHEN ((new.event_type = ANY (ARRAY['RepositoryPushed'::text, 'push'::text])) OR starts_with(new.event_type,
    'surehook.'::text) OR starts_with(new.aggregate_id, 'surehook.alerts/'::text) OR starts_with(new.ordering_key,
    'surehook.alerts/'::text)) EXECUTE FUNCTION surehook_check_producer();

-- Internal. The newest expired event of a ref, pull request or alert that was delivered to an endpoint or withheld from
-- it. It outdates the older events that are still stored.
CREATE TABLE outbox_expired_subjects (
    -- See outbox_subject_hash.
    subject_hash bytea NOT NULL,
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- Orders the events of the subject. For a pull request, it is by the forge's clock.
    happened_at timestamp with time zone NOT NULL,
    -- Orders the events with the same happened_at.
    tiebreak bigint NOT NULL,
    -- Set for a closed or draft pull request. Events with the same value do not outdate each other.
    lasting_state text,
    -- The event.
    event_id uuid NOT NULL,
    -- When it was created.
    event_created_at timestamp with time zone NOT NULL,
    -- Its delivery.
    delivery_id uuid NOT NULL,
    -- Whether that was delivered, rather than withheld.
    is_published boolean NOT NULL,
    CONSTRAINT outbox_expired_subjects_pkey PRIMARY KEY (subject_hash, endpoint_id)
);

-- Internal. The last expired success of a source that has dead letters. A failure after it is a new fault, and gets its
-- own page.
CREATE TABLE outbox_expired_successes (
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- See outbox_event_source.
    source text NOT NULL,
    -- When the successful attempt started.
    succeeded_at timestamp with time zone NOT NULL,
    CONSTRAINT outbox_expired_successes_pkey PRIMARY KEY (endpoint_id, source)
);

-- Where the next batch of a backlog continues its round through the aggregate names.
CREATE TABLE outbox_fan_out_turn (
    -- What takes turns in this round: the scopes of endpoints, or single aggregates.
    unit text NOT NULL,
    -- The lowest aggregate name that has not had its turn.
    next_name text NOT NULL,
    CONSTRAINT outbox_fan_out_turn_pkey PRIMARY KEY (unit),
    CONSTRAINT outbox_fan_out_turn_unit_check CHECK (unit = ANY (ARRAY['scope'::text, 'aggregate'::text]))
);

-- Keys that make a repeated enqueue return the first event. A separate table, because a unique key cannot span time
-- partitions.
CREATE TABLE outbox_idempotency_keys (
    -- Chosen by the producer.
    idempotency_key text NOT NULL,
    -- The event that first used the key.
    event_id uuid NOT NULL,
    -- When the key was first used. It expires after the retention period.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The outbox_fingerprint of the event. NULL for keys from release 0.4.0 and earlier.
    fingerprint bigint,
    CONSTRAINT outbox_idempotency_keys_pkey PRIMARY KEY (idempotency_key),
    CONSTRAINT outbox_idempotency_keys_idempotency_key_check CHECK (idempotency_key <> ''::text
        AND octet_length(idempotency_key) <= 500)
);
CREATE INDEX outbox_idempotency_keys_by_age ON outbox_idempotency_keys (created_at);

-- The last known identity of this database, for detecting a restore.
CREATE TABLE outbox_identity (
    -- Limits the table to one row.
    singleton boolean NOT NULL DEFAULT true,
    -- The value of outbox_database_identity().
    identity text NOT NULL,
    -- When that value was first seen. Older deliveries may have been sent from another copy of the database.
    since timestamp with time zone NOT NULL,
    -- The identity has changed at least once.
    restored boolean NOT NULL,
    -- Workers may start their scans at this staged_id, so a new event needs a higher one.
    staged_floor bigint NOT NULL DEFAULT 0,
    CONSTRAINT outbox_identity_pkey PRIMARY KEY (singleton),
    CONSTRAINT outbox_identity_singleton_check CHECK (singleton)
);
CREATE INDEX outbox_identity_staged_floor ON outbox_identity (staged_floor);

-- Bulk operations that any process can advance step by step. Finished jobs are kept.
CREATE TABLE outbox_jobs (
    -- The job id.
    job_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- replay sends dead letters again. backfill sends an endpoint the stored events for which it has no delivery.
    kind text NOT NULL,
    -- running (also between steps), done, cancelled or failed (one step failed repeatedly).
    state text NOT NULL DEFAULT 'running'::text,
    -- Only for this endpoint; NULL: any.
    endpoint_id uuid,
    -- Only of this aggregate; NULL: any.
    aggregate_id text,
    -- Only dead letters with this reason; NULL: any.
    reason text,
    -- The inclusive lower bound on failure time (replay) or event time (backfill). NULL: none.
    since timestamp with time zone,
    -- Replay: the exclusive upper bound on failure time, at most the job's creation. Backfill: the job's creation;
    -- later events count in items_taken_up.
    until timestamp with time zone,
    -- Whether to replay even if the receiver already has a newer event about the same subject.
    anyway boolean NOT NULL DEFAULT false,
    -- Whether each replay gets a new delivery id, so that receivers do not discard it as a duplicate.
    new_ids boolean NOT NULL DEFAULT false,
    -- The maximum number of items per second.
    rate integer NOT NULL,
    -- The number of items at creation, or the number found if that is higher.
    items_total bigint NOT NULL,
    -- The number of items enqueued.
    items_done bigint NOT NULL DEFAULT 0,
    -- The number of skipped items, by reason.
    skipped jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- Cursor: the event time of the last dead letter examined, or of the last event backfilled in an incomplete lane.
    after_event_at timestamp with time zone,
    -- Cursor: the lane.
    after_lane_id bigint,
    -- Cursor: the position in the lane.
    after_seq bigint,
    -- Cursor: the delivery id.
    after_delivery_id uuid,
    -- When the next step is due. Enforces the rate and the backoff after a failure.
    next_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- Consecutive failures of the current step.
    failures integer NOT NULL DEFAULT 0,
    -- The error of the last failure.
    last_error text,
    -- The host and process that ran the last step, for display.
    worked_by text,
    -- When the job was created.
    created_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- When its last step was done.
    updated_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- When it ended.
    ended_at timestamp with time zone,
    -- Deliveries enqueued for live events that arrived while their lanes were held.
    items_taken_up bigint NOT NULL DEFAULT 0,
    -- Transactions with lower ids may not have seen a backfill's endpoint, or may still commit dead letters that a
    -- replay covers.
    transactions_before bigint,
    -- Backfill: those transactions have ended, and the lanes in which they left events are held too.
    settled boolean NOT NULL DEFAULT false,
    -- Cursor of a backfill of a routed endpoint: position_in_call of the last event examined.
    after_position integer,
    -- Cursor of a backfill of a routed endpoint: id of the last event examined.
    after_event_id uuid,
    -- Only dead letters with this cause; NULL: any.
    cause text,
    -- A copy of after_delivery_id. An older worker, which would ignore cause, does not set it, so its step is rolled
    -- back.
    cause_checked_id uuid,
    -- For a backfill: by aggregate and ref, the order of the newest push that outdates others. The id of each outdated
    -- pull request event is also a key. NULL: outdated events are sent.
    newest_pushes jsonb,
    CONSTRAINT outbox_jobs_pkey PRIMARY KEY (job_id),
    CONSTRAINT outbox_jobs_backfill CHECK (kind <> 'backfill'::text OR num_nulls(endpoint_id, since, until) = 0),
    CONSTRAINT outbox_jobs_cause_needs_newer_worker CHECK (cause IS NULL
        OR NOT cause_checked_id IS DISTINCT FROM after_delivery_id),
    CONSTRAINT outbox_jobs_cursor CHECK (
CASE kind
    WHEN 'replay'::text THEN num_nulls(after_event_at,
        after_lane_id, after_seq, after_delivery_id) = ANY (ARRAY[0, 4])
    ELSE num_nonnulls(after_seq,
        after_delivery_id) = 0 AND (after_lane_id IS NULL OR after_event_at IS NOT NULL)
END),
    CONSTRAINT outbox_jobs_ended CHECK ((ended_at IS NULL) = (state = 'running'::text)),
    CONSTRAINT outbox_jobs_failures_check CHECK (failures >= 0),
    CONSTRAINT outbox_jobs_items_done_check CHECK (items_done >= 0),
    CONSTRAINT outbox_jobs_items_taken_up_check CHECK (items_taken_up >= 0),
    CONSTRAINT outbox_jobs_items_total_check CHECK (items_total >= 0),
    CONSTRAINT outbox_jobs_kind_check CHECK (kind = ANY (ARRAY['replay'::text, 'backfill'::text])),
    CONSTRAINT outbox_jobs_rate_check CHECK (rate >= 1 AND rate <= 100000),
    CONSTRAINT outbox_jobs_reason_check CHECK (reason = ANY (ARRAY['max_attempts'::text, 'max_unanswered'::text,
        'max_age'::text, 'row_missing'::text, 'crashed_worker'::text])),
    CONSTRAINT outbox_jobs_skipped_check CHECK (jsonb_typeof(skipped) = 'object'::text),
    CONSTRAINT outbox_jobs_state_check CHECK (state = ANY (ARRAY['running'::text, 'done'::text, 'cancelled'::text,
        'failed'::text]))
);
CREATE INDEX outbox_jobs_running ON outbox_jobs (next_at) WHERE state = 'running'::text;
CREATE UNIQUE INDEX outbox_jobs_one_backfill ON outbox_jobs (endpoint_id) WHERE kind = 'backfill'::text
    AND state = 'running'::text;

-- Internal. The expired events that have a subject, and that retention keeps for a delivery or dead letter. Only they
-- get a summary in outbox_expired_subjects.
CREATE TABLE outbox_kept_events (
    -- The event.
    event_id uuid NOT NULL,
    -- The endpoint that it is kept for.
    endpoint_id uuid NOT NULL,
    -- As in outbox_events.
    event_type text NOT NULL,
    -- When it was created.
    event_created_at timestamp with time zone NOT NULL,
    -- The repository, or else the ordering key. Only the payloads of events with the same value are compared.
    scope text NOT NULL,
    -- See outbox_subject_hash.
    subject_hash bytea NOT NULL,
    -- As in outbox_expired_subjects.
    happened_at timestamp with time zone NOT NULL,
    -- As in outbox_expired_subjects.
    tiebreak bigint NOT NULL,
    -- As in outbox_expired_subjects.
    lasting_state text,
    CONSTRAINT outbox_kept_events_pkey PRIMARY KEY (event_id, endpoint_id)
);
CREATE INDEX outbox_kept_events_by_scope ON outbox_kept_events (scope);
CREATE INDEX outbox_kept_events_by_subject ON outbox_kept_events (subject_hash, endpoint_id, happened_at, tiebreak);

-- Maps an endpoint and ordering key to a lane. Rows are inserted and deleted with their lanes, and never updated.
CREATE TABLE outbox_lane_keys (
    -- The receiver.
    endpoint_id uuid NOT NULL,
    -- Deliveries with the same key are sent sequentially.
    ordering_key text NOT NULL,
    -- The lane.
    lane_id bigint NOT NULL,
    -- Above 0 only if another lane had the same id before ids were unique. doctor reports such lanes.
    duplicate_rank integer NOT NULL DEFAULT 0,
    CONSTRAINT outbox_lane_keys_pkey PRIMARY KEY (endpoint_id, ordering_key)
);
CREATE INDEX outbox_lane_keys_duplicates ON outbox_lane_keys (lane_id) WHERE duplicate_rank > 0;
CREATE UNIQUE INDEX outbox_lane_keys_lane_id_key ON outbox_lane_keys (lane_id, duplicate_rank);
CREATE TRIGGER check_sequence BEFORE INSERT ON outbox_lane_keys FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_check_sequence('outbox_lanes_lane_id_seq', 'lane_id');

-- A lane is the ordered queue of one endpoint and ordering key. Its row holds its progress and the retry state of its
-- head, the first pending delivery.
CREATE TABLE outbox_lanes (
    -- The lane id. Multiple lanes are locked in this order.
    lane_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- The receiver.
    endpoint_id uuid NOT NULL,
    -- Deliveries with the same key are sent sequentially. For an unordered endpoint, the event id.
    ordering_key text NOT NULL,
    -- The position of the newest delivery. Assigned under this row's lock, so a rollback leaves no gap.
    last_seq bigint NOT NULL DEFAULT 0,
    -- Every delivery up to this number has ended. The head is done_seq + 1.
    done_seq bigint NOT NULL DEFAULT 0,
    -- When the lane may be claimed: NULL idle, a time, or infinity (blocked). While leased it is the end of the lease.
    ready_at timestamp with time zone,
    -- When the owner's lease expires.
    leased_until timestamp with time zone,
    -- The worker that claimed the lane.
    owner uuid,
    -- A fencing token, incremented by each claim or operator action. Results for an older epoch are discarded.
    epoch bigint NOT NULL DEFAULT 0,
    -- Requests made so far for the head.
    attempts integer NOT NULL DEFAULT 0,
    -- The head's rejected attempts.
    strikes integer NOT NULL DEFAULT 0,
    -- The head's transient failures that count toward max_unanswered.
    unanswered integer NOT NULL DEFAULT 0,
    -- Workers lost while holding the lane, since its head last made progress.
    crashes integer NOT NULL DEFAULT 0,
    -- Whether an earlier attempt may have reached the receiver without a response.
    may_have_arrived boolean NOT NULL DEFAULT false,
    -- When the head was first tried.
    first_tried_at timestamp with time zone,
    -- The head's last error message.
    last_error text,
    -- The last update by a worker or operator. Enqueuing does not change it.
    updated_at timestamp with time zone NOT NULL DEFAULT now(),
    -- Events from this time on wait for the job service to append them. NULL: the lane is not held.
    held_since timestamp with time zone,
    -- Increases as the lane advances. Lookups start at the highest value, to skip dead row versions.
    turn bigint NOT NULL DEFAULT 0,
    -- A worker that lost its claim may have sent deliveries up to this number without recording them.
    uncertain_seq bigint,
    -- The receiver has accepted a later delivery than the pending ones up to this number.
    overtaken_seq bigint,
    CONSTRAINT outbox_lanes_counts CHECK (strikes >= 0 AND unanswered >= 0 AND crashes >= 0 AND attempts >= strikes),
    CONSTRAINT outbox_lanes_idle CHECK (last_seq > done_seq OR owner IS NULL AND attempts = 0 AND crashes = 0
        AND first_tried_at IS NULL),
    CONSTRAINT outbox_lanes_lease CHECK ((owner IS NULL) = (leased_until IS NULL)),
    CONSTRAINT outbox_lanes_ready CHECK ((ready_at IS NOT NULL) = (last_seq > done_seq)),
    CONSTRAINT outbox_lanes_seq CHECK (0 <= done_seq AND done_seq <= last_seq)
) WITH (fillfactor=50, autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=5000,
    autovacuum_vacuum_cost_delay=0, autovacuum_analyze_scale_factor=0.05);
CREATE INDEX outbox_lanes_crashed ON outbox_lanes (endpoint_id, ready_at) WHERE crashes > 0;
CREATE INDEX outbox_lanes_held ON outbox_lanes (endpoint_id, lane_id) WHERE held_since IS NOT NULL;
CREATE INDEX outbox_lanes_ready ON outbox_lanes (endpoint_id, ready_at) WHERE ready_at IS NOT NULL;
CREATE INDEX outbox_lanes_turn ON outbox_lanes (lane_id, turn);
CREATE TRIGGER outbox_lanes_gone AFTER DELETE ON outbox_lanes REFERENCING OLD TABLE AS gone FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_forget_lane_keys();
CREATE TRIGGER outbox_lanes_set_turn BEFORE INSERT OR UPDATE ON outbox_lanes FOR EACH ROW
    WHEN (new.turn <> ((new.last_seq + new.done_seq + new.epoch) / 32)) EXECUTE FUNCTION outbox_set_lane_turn();
ALTER TABLE outbox_lanes REPLICA IDENTITY FULL;

-- Identifies the key that encrypts all secrets. Every row with a secret refers to it, so none can be written with
-- another key or be missed by a rotation.
CREATE TABLE outbox_master_key (
    -- Limits the table to one row.
    singleton boolean NOT NULL DEFAULT true,
    -- A fingerprint of the key, or none if secrets are not encrypted.
    key_id text NOT NULL,
    CONSTRAINT outbox_master_key_pkey PRIMARY KEY (singleton),
    CONSTRAINT outbox_master_key_key_id_key UNIQUE (key_id),
    CONSTRAINT outbox_master_key_singleton_check CHECK (singleton)
);

-- Internal. The origin of each grant on a partition, which PostgreSQL does not record.
CREATE TABLE outbox_partition_grants (
    -- The partition's name in regclass format.
    partition text NOT NULL,
    -- The role's name in regrole format, or PUBLIC. It is text, so that a dump can be restored without the role.
    grantee text NOT NULL,
    -- The privilege, such as SELECT.
    privilege text NOT NULL,
    -- Whether it follows the table's grant. Otherwise it is an administrator's, and stays.
    is_copy boolean NOT NULL,
    CONSTRAINT outbox_partition_grants_pkey PRIMARY KEY (partition, grantee, privilege)
);

-- The retention state of individual partitions.
CREATE TABLE outbox_partition_notes (
    -- The partition's name in regclass format.
    partition text NOT NULL,
    -- The partition's upper time bound.
    ends_at timestamp with time zone NOT NULL,
    -- When it was marked for removal. This row is deleted once the partition is dropped.
    leaving_since timestamp with time zone,
    -- When its response bodies were deleted. Only for partitions of outbox_attempts.
    answers_removed_at timestamp with time zone,
    -- When this partition replaced a larger one. It has only the rows that were still needed.
    compacted_at timestamp with time zone,
    CONSTRAINT outbox_partition_notes_pkey PRIMARY KEY (partition)
);
CREATE TRIGGER outbox_partition_notes_record_removal AFTER DELETE ON outbox_partition_notes FOR EACH ROW
    EXECUTE FUNCTION outbox_record_removal();

-- Jobs that erase the history of a removed endpoint, or of an owner, step by step. Finished ones are kept.
CREATE TABLE outbox_purges (
    -- The job id.
    job_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The removed endpoint. NULL if the purge erases an owner.
    endpoint_id uuid,
    -- As in outbox_jobs.
    state text NOT NULL DEFAULT 'running'::text,
    -- For an endpoint: responses, dead_letters, payloads, unsent_payloads. For an owner: responses, dead_letters and
    -- renderings of each endpoint, then owner_payloads and owner_letters.
    phase text NOT NULL DEFAULT 'responses'::text,
    -- Cursor: the ordering key of a lane, or the id of an event in owner_payloads.
    after_key text NOT NULL DEFAULT ''::text,
    -- Cursor of responses and payloads: the position in that lane.
    after_seq bigint NOT NULL DEFAULT 0,
    -- Cursor of the other phases: the time of the last failure or event.
    after_at timestamp with time zone,
    -- Transactions with lower ids may still commit events for the endpoint.
    transactions_before bigint NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    -- An estimate of the number of payloads. Exact once the job is done.
    items_total bigint NOT NULL,
    -- The number of payloads erased.
    items_done bigint NOT NULL DEFAULT 0,
    -- The number of payloads kept because an endpoint of another owner has them.
    items_shared bigint NOT NULL DEFAULT 0,
    -- The number of payloads kept because another endpoint waits for them.
    items_needed bigint NOT NULL DEFAULT 0,
    -- Why the last step could do nothing. NULL if it has advanced.
    waiting_for text,
    -- When the next step is due.
    next_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- Consecutive failures of the current step.
    failures integer NOT NULL DEFAULT 0,
    -- The error of the last failure.
    last_error text,
    -- The host and process that ran the last step, for display.
    worked_by text,
    -- When the job was created.
    created_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- When its last step was done.
    updated_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- When it ended.
    ended_at timestamp with time zone,
    -- The owner whose endpoints and events are erased.
    owner text,
    -- The removed endpoints of that owner when the purge began.
    owner_endpoint_ids uuid[] NOT NULL DEFAULT '{}'::uuid[],
    -- How many of those endpoints have been erased.
    endpoints_done integer NOT NULL DEFAULT 0,
    -- Events that were published after this time are kept.
    published_until timestamp with time zone NOT NULL DEFAULT now(),
    -- The events that awaited fan-out at that time, unless their ids show when they were published.
    staged_event_ids uuid[] NOT NULL DEFAULT '{}'::uuid[],
    -- The name of an endpoint that has yet to receive an event of the owner.
    awaited_by text,
    CONSTRAINT outbox_purges_pkey PRIMARY KEY (job_id),
    CONSTRAINT outbox_purges_ended CHECK ((ended_at IS NULL) = (state = 'running'::text)),
    CONSTRAINT outbox_purges_endpoints_done_check CHECK (endpoints_done >= 0),
    CONSTRAINT outbox_purges_failures_check CHECK (failures >= 0),
    CONSTRAINT outbox_purges_items_done_check CHECK (items_done >= 0),
    CONSTRAINT outbox_purges_items_needed_check CHECK (items_needed >= 0),
    CONSTRAINT outbox_purges_items_shared_check CHECK (items_shared >= 0),
    CONSTRAINT outbox_purges_items_total_check CHECK (items_total >= 0),
    CONSTRAINT outbox_purges_one_subject CHECK (num_nonnulls(endpoint_id, owner) = 1),
    CONSTRAINT outbox_purges_phase_check CHECK (phase = ANY (ARRAY['responses'::text, 'dead_letters'::text,
        'payloads'::text, 'unsent_payloads'::text, 'renderings'::text, 'owner_payloads'::text, 'owner_letters'::text])),
    CONSTRAINT outbox_purges_state_check CHECK (state = ANY (ARRAY['running'::text, 'done'::text, 'cancelled'::text,
        'failed'::text]))
);
CREATE INDEX outbox_purges_by_endpoint ON outbox_purges (endpoint_id);
CREATE INDEX outbox_purges_by_owner ON outbox_purges (owner) WHERE owner IS NOT NULL;
CREATE INDEX outbox_purges_running ON outbox_purges (next_at) WHERE state = 'running'::text;
CREATE UNIQUE INDEX outbox_purges_one_unfinished ON outbox_purges (endpoint_id) WHERE state <> 'done'::text;
CREATE UNIQUE INDEX outbox_purges_one_unfinished_of_owner ON outbox_purges (owner) WHERE state <> 'done'::text;

-- Aggregates whose producer enqueues events again because a restore lost them.
CREATE TABLE outbox_restored_aggregates (
    -- The aggregate.
    aggregate_id text NOT NULL,
    -- When the producer noticed the loss.
    detected_at timestamp with time zone NOT NULL,
    -- How many events, counted from then, may have been delivered before.
    events bigint NOT NULL,
    CONSTRAINT outbox_restored_aggregates_pkey PRIMARY KEY (aggregate_id),
    CONSTRAINT outbox_restored_aggregates_events_check CHECK (events > 0)
);

-- The retention lease and the result of the last run.
CREATE TABLE outbox_retention (
    -- Limits the table to one row.
    only_row boolean NOT NULL DEFAULT true,
    -- The random id of the run in progress. Only one runs at a time across all processes.
    held_by uuid,
    -- When the lease expires unless renewed, so that another run can start after a crash.
    held_until timestamp with time zone,
    -- The retention period of the last run, in days. NULL before the first run.
    published_days integer,
    -- When a run last finished.
    succeeded_at timestamp with time zone,
    -- When the last run failed. NULL if it did not fail.
    failed_at timestamp with time zone,
    -- The error of the last run.
    error text,
    -- The cursor of the scan for empty lanes that follows a partition drop. NULL: no scan is scheduled.
    lanes_after bigint,
    -- When a process that runs no worker, and can create partitions, last checked them.
    partitions_checked_at timestamp with time zone,
    -- The end of the latest partition that was dropped or replaced. NULL if none is known.
    removed_until timestamp with time zone,
    -- Earlier events are not read again for outbox_kept_events and outbox_expired_subjects.
    events_read_until timestamp with time zone,
    -- Earlier attempts are not read again for outbox_expired_successes.
    attempts_read_until timestamp with time zone,
    -- History before this time was removed although its summary had failed. Earlier events count as outdated.
    unsummarized_until timestamp with time zone,
    CONSTRAINT outbox_retention_pkey PRIMARY KEY (only_row),
    CONSTRAINT outbox_retention_failed CHECK ((failed_at IS NULL) = (error IS NULL)),
    CONSTRAINT outbox_retention_held CHECK ((held_by IS NULL) = (held_until IS NULL)),
    CONSTRAINT outbox_retention_only_row_check CHECK (only_row),
    CONSTRAINT outbox_retention_published_days_check CHECK (published_days > 0)
);

-- Reasons to keep expired weekly partitions, as found by the last retention run.
CREATE TABLE outbox_retention_pins (
    -- The lower bound of the partitions, which cover one week or several merged ones.
    starts_at timestamp with time zone NOT NULL,
    -- The upper bound.
    ends_at timestamp with time zone NOT NULL,
    -- undelivered: a pending delivery. dead_letter: an unresolved dead letter. ended_lately: a delivery ended within
    -- the retention period. older_week: it has attempts for an older, pinned week. backfill: a job still needs its
    -- events.
    why text NOT NULL,
    -- The endpoint of the deliveries.
    endpoint_id uuid NOT NULL,
    -- How many lanes or dead letters.
    found bigint NOT NULL,
    -- When it was found.
    noted_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT outbox_retention_pins_pkey PRIMARY KEY (starts_at, ends_at, why, endpoint_id),
    CONSTRAINT outbox_retention_pins_check CHECK (ends_at > starts_at),
    CONSTRAINT outbox_retention_pins_found_check CHECK (found > 0),
    CONSTRAINT outbox_retention_pins_why_check CHECK (why = ANY (ARRAY['undelivered'::text, 'dead_letter'::text,
        'ended_lately'::text, 'older_week'::text, 'backfill'::text]))
);

-- Published events that await fan-out. A worker moves them to outbox_events.
CREATE TABLE outbox_staged_events (
    -- The order of the outbox_publish calls. Relies on a sequence cache of 1.
    staged_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- When outbox_publish was called.
    staged_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- The id that outbox_publish returned.
    event_id uuid NOT NULL,
    -- As in outbox_events.
    event_type text NOT NULL,
    -- As in outbox_events.
    aggregate_id text NOT NULL,
    -- As in outbox_events.
    aggregate_name text NOT NULL,
    -- As in outbox_events.
    ordering_key text NOT NULL,
    -- The JSON text in UTF-8.
    payload bytea NOT NULL,
    CONSTRAINT outbox_staged_events_pkey PRIMARY KEY (staged_id)
) WITH (vacuum_truncate=false, vacuum_index_cleanup=on, autovacuum_vacuum_scale_factor=0,
    autovacuum_vacuum_threshold=5000, autovacuum_vacuum_cost_delay=0, toast.vacuum_truncate=false);
CREATE INDEX outbox_staged_events_by_key ON outbox_staged_events (ordering_key COLLATE "C", staged_id)
    WHERE ordering_key IS NOT NULL;
CREATE INDEX outbox_staged_events_by_name ON outbox_staged_events (aggregate_name COLLATE "C", staged_id)
    WHERE aggregate_name IS NOT NULL;
CREATE TRIGGER check_sequence BEFORE INSERT ON outbox_staged_events FOR EACH ROW
    EXECUTE FUNCTION outbox_check_staged_id('outbox_staged_events_staged_id_seq', 'staged_id');

-- Attempts and backlog per time bucket, rolled up in the background.
CREATE TABLE outbox_statistics (
    -- The length of the bucket, in seconds.
    bucket_s integer NOT NULL,
    -- The endpoint, or all zeros for the total.
    endpoint_id uuid NOT NULL,
    -- The start of the bucket.
    starts_at timestamp with time zone NOT NULL,
    -- Attempts by outcome (delivered, failed_attempts, dead) and by rounded duration in milliseconds.
    counts jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- The highest sampled number of pending deliveries. NULL: no sample.
    backlog bigint,
    CONSTRAINT outbox_statistics_pkey PRIMARY KEY (bucket_s, endpoint_id, starts_at),
    CONSTRAINT outbox_statistics_backlog_check CHECK (backlog >= 0),
    CONSTRAINT outbox_statistics_bucket_s_check CHECK (bucket_s > 0),
    CONSTRAINT outbox_statistics_counts_check CHECK (jsonb_typeof(counts) = 'object'::text)
) WITH (fillfactor=70);
CREATE INDEX outbox_statistics_by_age ON outbox_statistics (bucket_s, starts_at);

-- The cursor of the roll-up. Empty before its first run.
CREATE TABLE outbox_statistics_progress (
    -- Limits the table to one row.
    singleton boolean NOT NULL DEFAULT true,
    -- Attempts that were recorded before this time are in outbox_statistics.
    counted_until timestamp with time zone NOT NULL,
    CONSTRAINT outbox_statistics_progress_pkey PRIMARY KEY (singleton),
    CONSTRAINT outbox_statistics_progress_singleton_check CHECK (singleton)
);

-- Counts of application events that matched no endpoint. A type can have several rows until the sweep merges them.
CREATE TABLE outbox_unmatched_events (
    -- Identifies the row.
    count_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- The type of the events.
    event_type text NOT NULL,
    -- Their number.
    events bigint NOT NULL,
    -- When the latest was counted.
    last_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT outbox_unmatched_events_pkey PRIMARY KEY (count_id),
    CONSTRAINT outbox_unmatched_events_events_check CHECK (events > 0)
);
CREATE TRIGGER check_sequence BEFORE INSERT ON outbox_unmatched_events FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_check_sequence('outbox_unmatched_events_count_id_seq', 'count_id');

-- A clock that advances only while a worker tracks failing endpoints, so that surehook's outages do not count against
-- them.
CREATE TABLE outbox_uptime (
    -- Limits the table to one row.
    is_only_row boolean NOT NULL DEFAULT true,
    -- The clock's value, in seconds.
    uptime_s double precision NOT NULL,
    -- When it last advanced.
    checked_at timestamp with time zone NOT NULL,
    CONSTRAINT outbox_uptime_pkey PRIMARY KEY (is_only_row),
    CONSTRAINT outbox_uptime_is_only_row_check CHECK (is_only_row),
    CONSTRAINT outbox_uptime_uptime_s_check CHECK (uptime_s >= 0::double precision)
);

-- Concurrency and circuit state per endpoint and worker. For monitoring only: workers use their in-memory state.
CREATE TABLE outbox_windows (
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- The worker.
    worker_id uuid NOT NULL,
    -- The number of claimed lanes, each with one request in flight.
    in_flight integer NOT NULL,
    -- The current concurrency limit. Doubles after each round of prompt responses, and halves on transient failures.
    in_flight_limit integer NOT NULL,
    -- Consecutive transient failures.
    silences_in_a_row bigint NOT NULL,
    -- closed: deliveries are sent. open: the endpoint is unavailable and gets only probes.
    circuit text NOT NULL,
    -- When the circuit was opened.
    opened_at timestamp with time zone,
    -- When the next probe is due.
    next_probe_at timestamp with time zone,
    -- When the worker last wrote this.
    updated_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT outbox_windows_pkey PRIMARY KEY (endpoint_id, worker_id),
    CONSTRAINT outbox_windows_circuit CHECK ((circuit = 'open'::text) = (opened_at IS NOT NULL)
        AND (circuit = 'open'::text) = (next_probe_at IS NOT NULL)),
    CONSTRAINT outbox_windows_circuit_check CHECK (circuit = ANY (ARRAY['closed'::text, 'open'::text])),
    CONSTRAINT outbox_windows_in_flight_check CHECK (in_flight >= 0),
    CONSTRAINT outbox_windows_in_flight_limit_check CHECK (in_flight_limit >= 1),
    CONSTRAINT outbox_windows_silences_in_a_row_check CHECK (silences_in_a_row >= 0)
) WITH (fillfactor=50);

-- Worker processes that are, or recently were, alive.
CREATE TABLE outbox_workers (
    -- Random per process start; the owner of lanes.
    worker_id uuid NOT NULL,
    -- The host name and process id, for display.
    node text NOT NULL,
    -- A counter that the worker increments. Other workers compare successive readings, so clock skew does not matter.
    heartbeat bigint NOT NULL DEFAULT 0,
    -- When the process started.
    started_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The time of the last heartbeat. Takeover does not depend on it.
    heartbeat_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The name of a loop (claims, recorder) that has stalled while the heartbeat continues. NULL: none.
    stalled text,
    -- The release of the process. NULL before 0.3.0.
    version text,
    -- The database role of the process. NULL if it started before this column existed.
    role text DEFAULT CURRENT_USER,
    CONSTRAINT outbox_workers_pkey PRIMARY KEY (worker_id),
    CONSTRAINT outbox_workers_stalled_check CHECK (stalled <> ''::text)
);

-- Workers declared dead after missed heartbeats, kept for a day. One that recovers registers in outbox_workers again.
CREATE TABLE outbox_workers_lost (
    -- The worker.
    worker_id uuid NOT NULL,
    -- The host name and process id, for display.
    node text NOT NULL,
    -- The time of its last heartbeat.
    heartbeat_at timestamp with time zone NOT NULL,
    -- When another worker last took over its lanes.
    lost_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT outbox_workers_lost_pkey PRIMARY KEY (worker_id)
);

-- The partitions of the outbox tables. Bounds are NULL unless they are a pair of timestamps.
CREATE VIEW outbox_partitions AS
SELECT parent.relname::text AS parent, c.oid::regclass::text AS partition,
       substring(bound FROM 'FROM \(''([^'']+)''\)')::timestamptz AS starts_at,
       substring(bound FROM 'TO \(''([^'']+)''\)')::timestamptz AS ends_at,
       i.inhdetachpending AS detach_pending
  FROM pg_inherits AS i
  JOIN pg_class AS parent ON parent.oid = i.inhparent
  JOIN pg_class AS c ON c.oid = i.inhrelid
 CROSS JOIN LATERAL pg_get_expr(c.relpartbound, c.oid) AS bound
 WHERE i.inhparent IN ('outbox_events'::regclass, 'outbox_bodies'::regclass, 'outbox_deliveries'::regclass, 'outbox_attempts'::regclass);

-- The application's events, before and after fan-out. Meant for its tests: every query reads all events.
-- "position": Sorts staged events, and the events of one ordering key, as they were published. Fan-out can change the
-- number.
-- event_id: The id that the producer function returned.
-- event_type: As in outbox_events.
-- aggregate_id: As in outbox_events.
-- aggregate_name: As in outbox_events.
-- ordering_key: As in outbox_events.
-- payload: The body, parsed. NULL if it is not JSON.
-- body: The exact bytes of the native body.
-- is_staged: Whether the event awaits fan-out.
CREATE VIEW outbox_published_events AS
SELECT row_number() OVER (ORDER BY is_staged, created_at, number) AS position,
       event_id, event_type, aggregate_id, aggregate_name, ordering_key,
       outbox_payload_json(payload) AS payload, payload AS body, is_staged
  FROM (SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload,
               false AS is_staged, created_at, position_in_call AS number
          FROM outbox_events
        UNION ALL
        SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, true, NULL, staged_id
          FROM outbox_staged_events) AS events
 WHERE NOT starts_with(event_type, 'surehook.');

-- One row per delivery: status is pending, published, failed, skipped or cancelled (its endpoint was removed).
CREATE VIEW outbox_status AS
SELECT d.event_id, d.aggregate_id, e.event_type, ep.url AS webhook_url,
       CASE WHEN d.seq > l.done_seq AND l.ready_at < 'infinity' THEN 'pending' -- also a dead head that was started afresh
            WHEN ended.ends IS NOT NULL THEN ended.ends
            WHEN d.seq <= l.done_seq THEN 'cancelled'
            ELSE 'pending' END AS status,
       (SELECT count(*) FROM outbox_deliveries AS place JOIN outbox_attempts AS a ON a.lane_id = place.lane_id AND a.seq = place.seq
         WHERE place.delivery_id = d.delivery_id AND a.outcome <> 'not_sent')::integer AS attempts,
       (SELECT a.error FROM outbox_deliveries AS place JOIN outbox_attempts AS a ON a.lane_id = place.lane_id AND a.seq = place.seq
         WHERE place.delivery_id = d.delivery_id AND a.error IS NOT NULL
         ORDER BY a.created_at DESC LIMIT 1) AS last_error,
       d.created_at,
       CASE WHEN ended.ends = 'published' THEN ended.created_at END AS published_at,
       d.delivery_id, d.webhook_name, ep.endpoint_id, ep.name AS endpoint_name, e.aggregate_name,
       d.lane_id, d.seq, d.replay,
       (d.seq = l.done_seq + 1) AS is_head,
       CASE WHEN d.seq = l.done_seq + 1 AND l.owner IS NULL THEN l.ready_at END AS next_attempt_at
  FROM outbox_deliveries AS d
  JOIN outbox_lanes AS l ON l.lane_id = d.lane_id
  JOIN endpoints AS ep ON ep.endpoint_id = l.endpoint_id
  LEFT JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
  LEFT JOIN LATERAL (SELECT a.ends, a.created_at FROM outbox_attempts AS a
                      WHERE a.lane_id = d.lane_id AND a.seq = d.seq AND a.ends IS NOT NULL AND a.created_at >= d.created_at
                      ORDER BY a.created_at DESC LIMIT 1) AS ended ON true
 WHERE NOT EXISTS (SELECT 1 FROM outbox_deliveries AS newer
                    WHERE newer.delivery_id = d.delivery_id AND newer.lane_id = d.lane_id AND newer.seq > d.seq);

-- Internal. Moves a sequence past the highest value of an indexed column, if it is behind.
CREATE OR REPLACE FUNCTION outbox_advance_sequence(id_sequence regclass, id_table regclass, id_column text)
 RETURNS void
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
AS $function$
DECLARE
    -- Leaves room for the ids of uncommitted rows, and for those that are drawn between the comparison and setval.
    gap CONSTANT bigint := 10000;
    highest bigint;
BEGIN
    -- The lower bound keeps the scan from visiting deleted rows.
    EXECUTE format('SELECT %1$I FROM %2$s WHERE %1$I > $1 ORDER BY 1 DESC LIMIT 1', id_column, id_table)
       INTO highest USING coalesce(pg_sequence_last_value(id_sequence), 0);
    IF highest IS NULL THEN
        RETURN;
    END IF;
    BEGIN
        -- Without the lock, a slower session could move the sequence back again.
        PERFORM pg_advisory_xact_lock(1936223010, id_sequence::integer);
        -- After a restart at any value, the sequence has no last value, and only nextval shows its position.
        IF highest > coalesce(pg_sequence_last_value(id_sequence), nextval(id_sequence)) THEN
            PERFORM setval(id_sequence, highest + gap);
            RAISE LOG 'surehook advanced the sequence %, which was behind the table %', id_sequence, id_table;
        END IF;
        -- Rolling back this block releases the lock before the caller commits, and does not undo setval.
        RAISE SQLSTATE 'SH010';
    EXCEPTION WHEN SQLSTATE 'SH010' THEN
        NULL;
    END;
END $function$;

-- Internal. Gives a partition the owner of its table, and its grants unless it has row security, if the caller's role
-- can. Grants that were made on the partition stay.
CREATE OR REPLACE FUNCTION outbox_align_partition(child regclass, parent regclass)
 RETURNS void
 LANGUAGE plpgsql
 SET lock_timeout TO '100ms'
AS $function$
DECLARE
    owner regrole := (SELECT relowner FROM pg_class WHERE oid = parent);
    is_new boolean := (SELECT NOT relispartition FROM pg_class WHERE oid = child);
    item record;
    follows_table boolean;
BEGIN
    -- This also changes the owner of its indexes.
    IF (SELECT relowner <> owner FROM pg_class WHERE oid = child) THEN
        EXECUTE format('ALTER TABLE %s OWNER TO %s', child, owner);
    END IF;

    FOR item IN
        WITH wanted AS (
            -- The table's policies do not apply to a query that names the partition. A role for backups is exempt from them.
            SELECT DISTINCT g.grantee, g.privilege, true AS is_wanted FROM pg_class AS c, outbox_list_grants(c.relacl) AS g
             WHERE c.oid = parent AND g.grantee <> owner::text
               AND (NOT c.relrowsecurity OR g.grantee IN (SELECT r.oid::regrole::text FROM pg_roles AS r WHERE r.rolbypassrls))
        ), held AS (
            SELECT g.grantee, g.privilege, true AS is_held FROM pg_class AS c, outbox_list_grants(c.relacl) AS g
             WHERE c.oid = child AND g.grantor = owner
        ), by_default AS (
            -- An administrator has asked for these on every new table.
            SELECT DISTINCT g.grantee, g.privilege, true AS is_default
              FROM pg_class AS c, pg_default_acl AS d, outbox_list_grants(d.defaclacl) AS g
             WHERE c.oid = child AND d.defaclrole = owner AND d.defaclobjtype = 'r'
               AND d.defaclnamespace IN (0, c.relnamespace)
        ), recorded AS (
            SELECT grantee, privilege, is_copy FROM outbox_partition_grants WHERE partition = child::text
        )
        SELECT grantee, privilege, is_copy, is_wanted IS TRUE AS is_wanted, is_held IS TRUE AS is_held,
               is_default IS TRUE AS is_default
          FROM wanted FULL JOIN held USING (grantee, privilege) FULL JOIN recorded USING (grantee, privilege)
          LEFT JOIN by_default USING (grantee, privilege)
    LOOP
        -- A grant without a record is an administrator's, unless the table has it too, as after GRANT ON ALL TABLES.
        -- Nobody has granted anything on a new partition, which has only the default privileges of its creator.
        follows_table := is_new OR NOT item.is_held OR coalesce(item.is_copy, item.is_wanted);

        IF follows_table AND NOT item.is_wanted AND NOT (item.is_held AND item.is_default) THEN
            IF item.is_held THEN
                EXECUTE format('REVOKE %s ON %s FROM %s CASCADE', item.privilege, child, item.grantee);
            END IF;
            DELETE FROM outbox_partition_grants
             WHERE partition = child::text AND grantee = item.grantee AND privilege = item.privilege;
            CONTINUE;
        END IF;

        IF NOT item.is_held THEN
            EXECUTE format('GRANT %s ON %s TO %s', item.privilege, child, item.grantee);
        END IF;
        IF item.is_copy IS DISTINCT FROM follows_table THEN
            INSERT INTO outbox_partition_grants (partition, grantee, privilege, is_copy)
            VALUES (child::text, item.grantee, item.privilege, follows_table)
                ON CONFLICT (partition, grantee, privilege) DO UPDATE SET is_copy = excluded.is_copy;
        END IF;
    END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
    -- The partition works nevertheless, and `doctor` prints the statement for an administrator.
    RETURN;
END $function$;

-- Internal. Calls outbox_align_partition for the partitions of these tables that have grants or another owner.
CREATE OR REPLACE FUNCTION outbox_align_partitions(parents regclass[])
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
    child regclass;
    parent regclass;
BEGIN
    -- A worker with privileges on single tables can change no partition, and may not read the records.
    IF NOT (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'outbox_partition_grants'::regclass) THEN
        RETURN;
    END IF;
    DELETE FROM outbox_partition_grants WHERE partition NOT IN (SELECT p.partition FROM outbox_partitions AS p);

    -- A new grant on every partition comes from GRANT ON ALL TABLES, even if the table's own is revoked by now.
    INSERT INTO outbox_partition_grants (partition, grantee, privilege, is_copy)
    SELECT unnest(array_agg(DISTINCT c.oid::regclass::text)), g.grantee, g.privilege, true
      FROM pg_class AS p JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid,
           outbox_list_grants(c.relacl) AS g
     WHERE p.oid = ANY (parents::oid[]) AND NOT p.relrowsecurity
       AND NOT EXISTS (SELECT FROM outbox_partition_grants AS r
                        WHERE (r.partition, r.grantee, r.privilege) = (c.oid::regclass::text, g.grantee, g.privilege))
     GROUP BY p.oid, g.grantee, g.privilege
    HAVING count(DISTINCT c.oid) = (SELECT count(*) FROM pg_inherits WHERE inhparent = p.oid)
        ON CONFLICT DO NOTHING;

    -- Waiting to change an owner blocks inserts, so those partitions come last, and the first that is in use ends this
    -- call. The random order keeps it from ending every call.
    FOR child, parent IN
        SELECT c.oid, p.oid FROM pg_class AS p
          JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid
         WHERE p.oid = ANY (parents::oid[]) AND pg_has_role(c.relowner, 'USAGE')
           AND (c.relowner <> p.relowner OR p.relacl IS NOT NULL OR c.relacl IS NOT NULL)
         ORDER BY c.relowner <> p.relowner, random()
    LOOP
        BEGIN
            PERFORM outbox_align_partition(child, parent);
        EXCEPTION WHEN OTHERS THEN
            -- No failure here may undo the caller's work. The next call tries again, and `doctor` reports a wrong owner
            -- and a grant that bypasses row security.
            EXIT;
        END;
    END LOOP;
END $function$;

-- Records one event for one idle lane, and claims that lane. Unused since 0.10.0.
CREATE OR REPLACE FUNCTION outbox_append_claimed(id uuid, type text, aggregate text, name text, key text, body bytea,
    endpoint uuid, lane_key text, worker uuid, version timestamp with time zone, lease_ms integer)
 RETURNS TABLE(lane_id bigint, endpoint_id uuid, epoch bigint, done_seq bigint, last_seq bigint, others boolean,
    delivery_id uuid, event_id uuid, event_type text, aggregate_id text, aggregate_name text, payload bytea,
    created_at timestamp with time zone)
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_column
DECLARE
    lease_end timestamptz := clock_timestamp() + lease_ms * interval '1 millisecond';
    hash bytea := outbox_delivery_hash(endpoint, id, type);
    lane bigint;
    place tid;
BEGIN
    LOOP
        SELECT k.lane_id INTO lane FROM outbox_lane_keys AS k WHERE k.endpoint_id = endpoint AND k.ordering_key = lane_key;
        EXIT WHEN FOUND;
        PERFORM outbox_make_lanes(ARRAY[endpoint], ARRAY[lane_key], ARRAY[id]);
    END LOOP;
    UPDATE outbox_lanes AS l
       SET last_seq = l.last_seq + 1, ready_at = lease_end, leased_until = lease_end, owner = worker, epoch = l.epoch + 1
     WHERE l.ctid = (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = lane ORDER BY x.turn DESC LIMIT 1)
       AND coalesce(l.ready_at, l.held_since) IS NULL
       AND (SELECT e.state = 'active' AND e.updated_at = version FROM endpoints AS e WHERE e.endpoint_id = endpoint)
    RETURNING l.lane_id, l.endpoint_id, l.epoch, l.done_seq, l.last_seq,
              coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = endpoint) > l.updated_at, false),
              outbox_uuid_v8(hash), id, type, aggregate, name, body, clock_timestamp()
         INTO lane_id, endpoint_id, epoch, done_seq, last_seq, others, delivery_id, event_id, event_type, aggregate_id, aggregate_name, payload, created_at;
    IF FOUND THEN
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at)
        VALUES (id, type, aggregate, name, key, body, 1, created_at) RETURNING ctid INTO place;
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
        VALUES (lane, last_seq, delivery_id, id, created_at, place, type, aggregate, created_at);
        RETURN NEXT;
    END IF;
END $function$;

-- Keeps credentials out of a removed endpoint, whichever program writes its row.
CREATE OR REPLACE FUNCTION outbox_blank_credentials()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    NEW.secret := NULL;
    NEW.secret_next := NULL;
    NEW.headers := '{}';
    NEW.url_credentials := NULL;
    NEW.url := regexp_replace(NEW.url, '^(https?://)[^/?#]*@', '\1');
    NEW.ciphertext := NULL;
    NEW.client_certificate := NULL;
    NEW.client_key := NULL;
    NEW.client_key_id := NULL;
    -- A template for the URL or the body can contain a token.
    NEW.template_secrets := NULL;
    IF NEW.format = 'template' THEN
        NEW.routing := NULL;
    END IF;
    RETURN NEW;
END $function$;

-- Internal. Advances a lagging sequence before an insert. Its arguments are the sequence and the column.
CREATE OR REPLACE FUNCTION outbox_check_sequence()
 RETURNS trigger
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
DECLARE
    last_id bigint := coalesce(pg_sequence_last_value(TG_ARGV[0]::regclass), 0);
BEGIN
    -- Serializable producers that read the end of an index, and then insert there, would abort each other.
    IF current_setting('transaction_isolation') = 'serializable' AND last_id > 0 THEN
        RETURN NULL;
    END IF;
    -- An unordered endpoint gets a lane for each event, so this table has a check whose plan is cached.
    IF TG_TABLE_NAME = 'outbox_lane_keys' THEN
        PERFORM FROM outbox_lane_keys WHERE lane_id > last_id ORDER BY lane_id LIMIT 1;
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    RETURN NULL;
END $function$;

-- Internal. Rejects a forged event, and draws a staged_id again if it is not above those of earlier events. It has the
-- arguments of outbox_check_sequence.
CREATE OR REPLACE FUNCTION outbox_check_staged_id()
 RETURNS trigger
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
DECLARE
    drawn_id bigint := NEW.staged_id;
BEGIN
    -- The same condition as that of the trigger outbox_events_reserved.
    IF NEW.event_type IN ('RepositoryPushed', 'push') OR starts_with(NEW.event_type, 'surehook.')
       OR starts_with(NEW.aggregate_id, 'surehook.alerts/') OR starts_with(NEW.ordering_key, 'surehook.alerts/') THEN
        PERFORM surehook_reject_forged_event(NEW.event_type, NEW.aggregate_id, NEW.aggregate_name, NEW.ordering_key, NEW.payload);
    END IF;

    -- As in outbox_check_sequence.
    IF current_setting('transaction_isolation') = 'serializable' AND drawn_id > 1 THEN
        RETURN NEW;
    END IF;
    PERFORM FROM outbox_identity WHERE staged_floor >= drawn_id
    UNION ALL
    (SELECT FROM outbox_staged_events WHERE staged_id >= drawn_id ORDER BY staged_id LIMIT 1);
    IF NOT FOUND THEN
        RETURN NEW;
    END IF;
    -- A row that is loaded with its id, as from a dump, keeps it.
    BEGIN
        IF currval(TG_ARGV[0]) <> drawn_id THEN
            RETURN NEW;
        END IF;
    EXCEPTION WHEN object_not_in_prerequisite_state THEN
        RETURN NEW;
    END;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, 'outbox_identity', 'staged_floor');
    NEW.staged_id := nextval(TG_ARGV[0]);
    RETURN NEW;
END $function$;

-- The staged_ids of the next batch: for each of its ordering keys, the oldest events. Internal.
CREATE OR REPLACE FUNCTION outbox_choose_staged(from_id bigint, until_id bigint, only_keys text[], skipped_keys text[],
    events_max integer, OUT chosen bigint[], OUT has_more boolean)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
DECLARE
    keys text[];
BEGIN
    IF only_keys IS NOT NULL THEN
        -- A worker that searches for blocked keys expects the batch to try all of only_keys.
        chosen := outbox_fit_staged(ARRAY(
            SELECT s.staged_id FROM (SELECT DISTINCT unnest(only_keys)) AS k (key),
                   outbox_staged_of_key(k.key, from_id, greatest(events_max / greatest(cardinality(only_keys), 1), 1)) AS s
             WHERE s.staged_id <= until_id ORDER BY 1 LIMIT outbox_limit_batch(events_max)));
        has_more := chosen IS NOT NULL;
        RETURN;
    END IF;
    SELECT array_agg(staged_id), array_agg(ordering_key) INTO chosen, keys
      FROM (SELECT s.staged_id, s.ordering_key FROM outbox_staged_events AS s
             WHERE s.staged_id BETWEEN from_id AND until_id
               AND (skipped_keys IS NULL OR s.ordering_key NOT IN (SELECT unnest(skipped_keys)))
             ORDER BY s.staged_id LIMIT events_max + 1) AS oldest;
    IF coalesce(cardinality(keys), 0) <= 1 THEN
        RETURN;
    END IF;
    events_max := outbox_limit_batch(events_max);
    IF cardinality(keys) <= events_max THEN
        chosen := outbox_fit_staged(chosen);
    END IF;
    has_more := cardinality(keys) > least(events_max, coalesce(cardinality(chosen), 0));
    IF has_more THEN
        chosen := outbox_fit_staged(ARRAY(
            SELECT id FROM unnest(outbox_share_batch(keys, from_id, skipped_keys, events_max)) AS id WHERE id <= until_id));
    END IF;
END $function$;

-- Counts a failed request, and reports or disables its endpoint if the failures have lasted long enough. Internal.
CREATE OR REPLACE FUNCTION outbox_count_failure(endpoint uuid, request_started_at timestamp with time zone,
    request_failed_at timestamp with time zone, request_cause text, uptime_s double precision, is_widespread boolean)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
    e record;
    f endpoint_failures;
    failing_after_s double precision;
    gap_s double precision;
BEGIN
    SELECT name, owner, disable_after_s, resumed_at INTO e FROM endpoints
     WHERE endpoint_id = endpoint AND state = 'active' AND request_failed_at > coalesce(resumed_at, '-infinity')
       FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND OR EXISTS (SELECT FROM endpoint_successes WHERE endpoint_id = endpoint AND last_success_at >= request_failed_at) THEN
        RETURN;
    END IF;
    INSERT INTO endpoint_failures (endpoint_id, began_at, failed_at, failed_at_uptime_s, cause)
    VALUES (endpoint, request_started_at, request_failed_at, uptime_s, request_cause) ON CONFLICT DO NOTHING;
    SELECT * INTO f FROM endpoint_failures WHERE endpoint_id = endpoint;

    failing_after_s := least(60, e.disable_after_s / 2.0);
    -- One long gap cannot use up the allowance, so a brief failure after an idle period disables nothing.
    gap_s := least(greatest(uptime_s - f.failed_at_uptime_s, 0), e.disable_after_s / 2.0);
    IF e.resumed_at > f.failed_at THEN
        f.counted_s := 0;
    ELSIF NOT is_widespread OR f.counted_s < failing_after_s THEN
        f.counted_s := f.counted_s + gap_s;
    END IF;

    IF f.counted_s >= failing_after_s AND f.reported IS DISTINCT FROM 'failing' THEN
        f.reported := 'failing';
        PERFORM outbox_publish_transition('failing', endpoint, e.name, e.owner, request_cause, f.began_at);
    END IF;
    IF f.counted_s >= e.disable_after_s AND NOT is_widespread THEN
        f.reported := 'disabled';
        UPDATE endpoints
           SET state = 'paused', state_reason = reason, gone_reason = reason, disabled_at = clock_timestamp(), updated_at = clock_timestamp()
          FROM format('it was disabled after failing since %s UTC; resume it, then backfill the events that it has missed',
                      to_char(f.began_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI')) AS reason
         WHERE endpoint_id = endpoint;
        PERFORM outbox_publish_transition('disabled', endpoint, e.name, e.owner, request_cause, f.began_at);
    END IF;
    UPDATE endpoint_failures
       SET failed_at = greatest(failed_at, request_failed_at), failed_at_uptime_s = uptime_s, counted_s = f.counted_s,
           cause = request_cause, reported = f.reported
     WHERE endpoint_id = endpoint;
END $function$;

-- Internal. Counts the events of an application that no endpoint has selected.
CREATE OR REPLACE FUNCTION outbox_count_unmatched(event_types text[], is_matched boolean[])
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
    -- A producer that enqueues with privileges on single tables has none on this one.
    IF has_table_privilege('outbox_unmatched_events', 'INSERT') THEN
        INSERT INTO outbox_unmatched_events (event_type, events)
        SELECT u.type, count(*) FROM unnest(event_types, is_matched) AS u (type, has_endpoint)
         WHERE NOT u.has_endpoint AND u.type <> 'RepositoryPushed' AND NOT starts_with(u.type, 'surehook.')
         GROUP BY u.type;
    END IF;
END $function$;

-- A value that changes when the database is restored or fails over.
CREATE OR REPLACE FUNCTION outbox_database_identity()
 RETURNS text
 LANGUAGE plpgsql
AS $function$
BEGIN
    RETURN concat_ws('/', 'outbox_lanes'::regclass::oid,
                     (SELECT system_identifier FROM pg_control_system()), (SELECT timeline_id FROM pg_control_checkpoint()));
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function THEN
    RETURN 'outbox_lanes'::regclass::oid::text;
END $function$;

-- Replaced by outbox_store_idempotency_keys. Internal.
CREATE OR REPLACE FUNCTION outbox_deduplicate_events(idempotency_keys text[], INOUT ids uuid[], OUT is_known boolean[])
 RETURNS record
 LANGUAGE plpgsql
AS $function$
BEGIN
    WITH first_use AS (
        INSERT INTO outbox_idempotency_keys AS keys (idempotency_key, event_id)
        SELECT DISTINCT ON (k) k, ids[i] FROM unnest(idempotency_keys) WITH ORDINALITY AS u (k, i)
         WHERE k IS NOT NULL ORDER BY k, i
        ON CONFLICT (idempotency_key) DO NOTHING
        RETURNING keys.idempotency_key, keys.event_id
    )
    SELECT array_agg(idempotency_keys[i] IS NOT NULL AND f.event_id IS DISTINCT FROM ids[i] ORDER BY i) INTO is_known
      FROM generate_subscripts(ids, 1) AS i LEFT JOIN first_use AS f ON f.idempotency_key = idempotency_keys[i];
    -- A statement of its own: it sees what a concurrent first use has committed.
    SELECT array_agg(CASE WHEN is_known[i] THEN (SELECT s.event_id FROM outbox_idempotency_keys AS s
                                                  WHERE s.idempotency_key = idempotency_keys[i]) ELSE ids[i] END ORDER BY i)
      INTO ids FROM generate_subscripts(ids, 1) AS i;
END $function$;

-- The hash from which a delivery id is derived.
CREATE OR REPLACE FUNCTION outbox_delivery_hash(endpoint_id uuid, event_id uuid, webhook_name text)
 RETURNS bytea
 LANGUAGE sql
 STABLE PARALLEL SAFE STRICT
AS $function$
    -- STABLE because convert_to is. Declared IMMUTABLE, this function would not be inlined.
    SELECT substr(sha256(uuid_send(endpoint_id) || uuid_send(event_id) || convert_to(webhook_name, 'UTF8')), 1, 16)
$function$;

-- The delivery id of one webhook of one event at one endpoint.
CREATE OR REPLACE FUNCTION outbox_delivery_id(endpoint_id uuid, event_id uuid, webhook_name text)
 RETURNS uuid
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE STRICT
AS $function$
    SELECT outbox_uuid_v8(h) FROM outbox_delivery_hash(endpoint_id, event_id, webhook_name) AS h
$function$;

-- A cause code as a clause about an endpoint, for its owner. Internal.
CREATE OR REPLACE FUNCTION outbox_describe_cause(cause text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT CASE
        WHEN starts_with(cause, 'http_3') THEN format('it responds with a redirect (HTTP %s), which is not followed', substr(cause, 6))
        WHEN starts_with(cause, 'http_') THEN 'it responds with HTTP ' || substr(cause, 6)
        WHEN cause = 'connection_refused' THEN 'it refuses connections'
        WHEN cause = 'connection_lost' THEN 'it closes the connection without a response'
        WHEN cause = 'unreachable' THEN 'its host cannot be reached'
        WHEN cause = 'timeout' THEN 'it does not respond in time'
        WHEN cause = 'proxy' THEN 'the sender''s proxy does not connect to it'
        WHEN cause = 'dns' THEN 'its host name cannot be resolved'
        WHEN cause = 'private_address' THEN 'its host has an address that is not public'
        WHEN cause = 'certificate_expired' THEN 'its TLS certificate has expired'
        WHEN cause = 'certificate_name' THEN 'its TLS certificate is for another host'
        WHEN starts_with(cause, 'certificate') THEN 'its TLS certificate is not trusted'
        WHEN cause = 'client_certificate' THEN 'it does not accept the client certificate'
        WHEN cause = 'tls' THEN 'the TLS handshake fails'
        WHEN cause = 'not_sent' THEN 'its URL or one of its headers is not valid'
        ELSE 'it sends no valid HTTP response' END
$function$;

-- Sets the derived columns of outbox_dlq, also in rows that older workers write.
CREATE OR REPLACE FUNCTION outbox_describe_dead_letter()
 RETURNS trigger
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
AS $function$
DECLARE
    attempt_cause text;
BEGIN
    -- The final attempt is written first, in the same transaction.
    SELECT a.cause, a.cause_code INTO attempt_cause, NEW.cause_code FROM outbox_attempts AS a
     WHERE a.lane_id = NEW.lane_id AND a.seq = NEW.seq AND a.ends = 'failed' ORDER BY a.attempt DESC LIMIT 1;
    NEW.cause := CASE WHEN NEW.reason IN ('row_missing', 'crashed_worker') THEN NEW.reason
        ELSE outbox_failure_cause(attempt_cause, NEW.last_status_code, NOT NEW.headers ? ':error', NEW.last_error) END;
    NEW.queued_at := (SELECT d.created_at FROM outbox_deliveries AS d WHERE d.lane_id = NEW.lane_id AND d.seq = NEW.seq LIMIT 1);
    RETURN NEW;
END $function$;

-- Makes the lanes of an endpoint that wait for a retry due. Internal.
CREATE OR REPLACE FUNCTION outbox_end_backoff(endpoint uuid)
 RETURNS void
 LANGUAGE sql
AS $function$
    UPDATE outbox_lanes SET ready_at = clock_timestamp()
     WHERE ctid = ANY (ARRAY(SELECT ctid FROM outbox_lanes
                              WHERE endpoint_id = $1 AND ready_at > now() AND ready_at < 'infinity' AND owner IS NULL
                                FOR UPDATE SKIP LOCKED))
$function$;

-- Records one event in the caller's transaction and returns its id. Endpoints of the native format receive payload byte
-- for byte.
CREATE OR REPLACE FUNCTION outbox_enqueue(event_type text, aggregate_id text, payload bytea,
    event_id uuid DEFAULT NULL::uuid, ordering_key text DEFAULT NULL::text, idempotency_key text DEFAULT NULL::text)
 RETURNS uuid
 LANGUAGE sql
AS $function$
    SELECT m.event_id FROM outbox_enqueue_many(ARRAY[$1], ARRAY[$2], ARRAY[$3], ARRAY[$4], NULL, ARRAY[$5], ARRAY[$6]) AS m
$function$;

-- Like outbox_enqueue, and claims idle lanes for a worker in the producer's process.
CREATE OR REPLACE FUNCTION outbox_enqueue_and_claim(event_type text, aggregate_id text, payload bytea, event_id uuid,
    aggregate_name text, ordering_key text, idempotency_key text, worker uuid, endpoint_ids uuid[],
    endpoint_versions timestamp with time zone[], leases_ms bigint[])
 RETURNS TABLE(enqueued_id uuid, already boolean, lane_id bigint, seq bigint, delivery_id uuid,
    created_at timestamp with time zone, endpoint_id uuid, epoch bigint, others boolean)
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
    id uuid;
    is_known boolean;
    lanes bigint[];
    seqs bigint[];
    delivery_ids uuid[];
    at timestamptz;
BEGIN
    SELECT m.event_id, m.already INTO id, is_known
      FROM outbox_enqueue_many(ARRAY[$1], ARRAY[$2], ARRAY[$3], ARRAY[$4], ARRAY[$5], ARRAY[$6], ARRAY[$7]) AS m;
    -- The new deliveries are later than the transaction's start. If that was over an hour ago, the worker's poll finds
    -- them instead. A concurrently committed event with the same id also matches, but is not handed over: its delivery
    -- is not the last of its lane, or is in the lane of another key.
    SELECT array_agg(d.lane_id), array_agg(d.seq), array_agg(d.delivery_id), max(d.created_at) INTO lanes, seqs, delivery_ids, at
      FROM outbox_deliveries AS d
     WHERE NOT is_known AND d.event_id = id AND d.created_at >= now() AND d.created_at < now() + interval '1 hour';
    -- A lane with exactly one pending delivery was idle. This transaction has its row locked, so the ctid is stable.
    RETURN QUERY
    WITH claimed AS (
        UPDATE outbox_lanes AS l
           SET owner = worker, epoch = l.epoch + 1,
               leased_until = clock_timestamp() + leases_ms[array_position(endpoint_ids, l.endpoint_id)] * interval '1 millisecond',
               ready_at = clock_timestamp() + leases_ms[array_position(endpoint_ids, l.endpoint_id)] * interval '1 millisecond'
         WHERE l.ctid = ANY (ARRAY(SELECT (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = w.lane_id ORDER BY x.turn DESC LIMIT 1)
                                     FROM unnest(lanes) AS w (lane_id)))
           AND l.owner IS NULL AND l.last_seq = l.done_seq + 1 AND l.endpoint_id = ANY (endpoint_ids)
           AND l.ordering_key IN (coalesce($6, $2), id::text)
           AND (SELECT e.state = 'active' AND e.updated_at = endpoint_versions[array_position(endpoint_ids, l.endpoint_id)]
                  FROM endpoints AS e WHERE e.endpoint_id = l.endpoint_id)
        RETURNING l.lane_id, l.last_seq, l.endpoint_id, l.epoch,
                  coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = l.endpoint_id) > l.updated_at, false) AS others
    )
    SELECT id, is_known, n.lane_id, n.seq, n.delivery_id, at, c.endpoint_id, c.epoch, c.others
      FROM (SELECT) AS one LEFT JOIN unnest(lanes, seqs, delivery_ids) AS n (lane_id, seq, delivery_id) ON true
      LEFT JOIN claimed AS c ON c.lane_id = n.lane_id AND c.last_seq = n.seq;
END $function$;

-- Records events and their deliveries in the caller's transaction; returns one row per event.
CREATE OR REPLACE FUNCTION outbox_enqueue_many(event_types text[], aggregate_ids text[], payloads bytea[],
    event_ids uuid[] DEFAULT NULL::uuid[], aggregate_names text[] DEFAULT NULL::text[],
    ordering_keys text[] DEFAULT NULL::text[], idempotency_keys text[] DEFAULT NULL::text[],
    rendered_formats text[] DEFAULT NULL::text[], body_positions integer[] DEFAULT NULL::integer[],
    body_formats text[] DEFAULT NULL::text[], body_webhook_names text[] DEFAULT NULL::text[],
    body_headers text[] DEFAULT NULL::text[], body_bytes bytea[] DEFAULT NULL::bytea[])
 RETURNS TABLE(event_position integer, event_id uuid, already boolean)
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
BEGIN
    RETURN QUERY SELECT * FROM outbox_fan_out($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, NULL);
END $function$;

-- Creates missing weekly partitions and returns their number. It also gives all partitions the owner of their tables,
-- and the grants of those without row security.
CREATE OR REPLACE FUNCTION outbox_ensure_partitions(weeks_ahead integer DEFAULT 8)
 RETURNS integer
 LANGUAGE plpgsql
 SET lock_timeout TO '5s'
 SET "DateStyle" TO 'ISO'
 SET "TimeZone" TO 'UTC'
AS $function$
DECLARE
    this_week timestamptz := date_trunc('week', now());
    parents regclass[] := '{outbox_events, outbox_bodies, outbox_deliveries, outbox_attempts}';
    parent_table regclass;
    covered tstzmultirange;
    gap tstzrange;
    child text;
    made integer := 0;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('outbox_ensure_partitions', 0));

    -- Fill the parts of each week that no partition covers. A default partition has no bounds.
    FOREACH parent_table IN ARRAY parents LOOP
        SELECT coalesce(range_agg(tstzrange(p.starts_at, p.ends_at)), '{}') INTO covered FROM outbox_partitions AS p
         WHERE p.parent = parent_table::text AND num_nonnulls(p.starts_at, p.ends_at) > 0;
        FOR gap IN SELECT unnest(tstzmultirange(tstzrange(week, week + interval '1 week')) - covered)
                     FROM generate_series(this_week - interval '1 week', this_week + weeks_ahead * interval '1 week',
                                          interval '1 week') AS week LOOP
            child := parent_table::text || to_char(lower(gap), '_IYYY"w"IW');
            IF to_regclass(quote_ident(child)) IS NOT NULL THEN
                -- An operator has archived last week, which needs no replacement.
                CONTINUE WHEN upper(gap) <= this_week;
                child := child || '_' || left(gen_random_uuid()::text, 8);
            END IF;
            EXECUTE format('CREATE TABLE %I (LIKE %s INCLUDING ALL) WITH (autovacuum_vacuum_insert_threshold = -1)',
                           child, parent_table);
            PERFORM outbox_align_partition(quote_ident(child)::regclass, parent_table);
            EXECUTE format('ALTER TABLE %s ATTACH PARTITION %I FOR VALUES FROM (%L) TO (%L)',
                           parent_table, child, lower(gap), upper(gap));
            made := made + 1;
        END LOOP;
    END LOOP;

    PERFORM outbox_align_partitions(parents);
    RETURN made;
END $function$;

-- Internal. Groups failures for alerts: by repository, or by the type of an application's event, whose aggregate may
-- identify a person.
CREATE OR REPLACE FUNCTION outbox_event_source(event_type text, aggregate_id text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT CASE WHEN outbox_is_repository_event(event_type) THEN aggregate_id ELSE 'type:' || event_type END
$function$;

-- Creates and locks lanes, and reserves the numbers of their new deliveries. Internal.
CREATE OR REPLACE FUNCTION outbox_extend_lanes(endpoints uuid[], keys text[], sizes integer[], event_ids uuid[],
    worker uuid, claim_endpoints uuid[], claim_leases_ms integer[], OUT at timestamp with time zone,
    OUT lane_ids bigint[], OUT last_seqs bigint[], OUT claimed outbox_lanes[], OUT claimed_lanes integer[],
    OUT has_unclaimed boolean)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
DECLARE
    places tid[];
    leases interval[];
    lane record;
BEGIN
    <<attempt>>
    WHILE endpoints IS NOT NULL LOOP
        lane_ids := ARRAY(SELECT (SELECT k.lane_id FROM outbox_lane_keys AS k WHERE k.endpoint_id = endpoints[i] AND k.ordering_key = keys[i])
                            FROM generate_subscripts(endpoints, 1) AS i);
        IF array_position(lane_ids, NULL) IS NOT NULL THEN
            PERFORM outbox_make_lanes(array_agg(endpoints[i]), array_agg(keys[i]), event_ids)
               FROM generate_subscripts(endpoints, 1) AS i WHERE lane_ids[i] IS NULL;
            CONTINUE;
        END IF;
        places := array_fill(NULL::tid, ARRAY[cardinality(endpoints)]);
        last_seqs := array_fill(NULL::bigint, ARRAY[cardinality(endpoints)]);
        leases := array_fill(NULL::interval, ARRAY[cardinality(endpoints)]);
        FOR lane IN SELECT w.i, l.* FROM (SELECT i FROM generate_subscripts(lane_ids, 1) AS i ORDER BY lane_ids[i]) AS w
                      LEFT JOIN LATERAL (SELECT x.ctid AS place, x.held_since, x.ready_at, x.last_seq FROM outbox_lanes AS x
                                          WHERE x.lane_id = lane_ids[w.i] ORDER BY x.turn DESC LIMIT 1 FOR UPDATE) AS l ON true LOOP
            -- Retention deleted an idle lane in between.
            CONTINUE attempt WHEN lane.place IS NULL;
            places[lane.i] := lane.place;
            CONTINUE WHEN lane.held_since IS NOT NULL OR sizes[lane.i] = 0;
            last_seqs[lane.i] := lane.last_seq;
            CONTINUE WHEN lane.ready_at IS NOT NULL;
            leases[lane.i] := claim_leases_ms[array_position(claim_endpoints, endpoints[lane.i])] * interval '1 millisecond';
        END LOOP;
        EXIT;
    END LOOP;
    at := clock_timestamp();
    has_unclaimed := array_position(leases, NULL) IS NOT NULL;
    WITH updated AS (
        UPDATE outbox_lanes AS l
           SET last_seq = l.last_seq + sizes[i],
               held_since = CASE WHEN sizes[i] = 0 THEN at END,
               ready_at = coalesce(l.ready_at, at + leases[i], CASE WHEN sizes[i] > 0 THEN at END),
               leased_until = coalesce(l.leased_until, at + leases[i]),
               owner = CASE WHEN leases[i] IS NULL THEN l.owner ELSE worker END,
               epoch = l.epoch + (leases[i] IS NOT NULL)::integer
          FROM unnest(places) WITH ORDINALITY AS u (place, i)
         WHERE l.ctid = u.place AND l.held_since IS NULL
        RETURNING l AS version, i::integer
    )
    SELECT array_agg(version), array_agg(i) INTO claimed, claimed_lanes FROM updated WHERE leases[i] IS NOT NULL;
END $function$;

-- The class of a failed attempt, as in outbox_dlq.cause. Without a recorded cause, it is guessed from the messages of
-- releases before 0.3.0.
CREATE OR REPLACE FUNCTION outbox_failure_cause(cause text, status_code integer, was_sent boolean, error text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT CASE
        WHEN status_code IS NOT NULL THEN 'http_' || status_code::text
        WHEN cause IS NOT NULL THEN cause
        WHEN NOT was_sent THEN 'not_sent'
        WHEN error ~ 'not a public address' THEN 'private_address'
        WHEN error ~ 'no (response|answer) within' THEN 'timeout'
        WHEN error ~ 'cannot resolve|looked up|has no address' THEN 'dns'
        WHEN error ~ 'certificate' THEN 'certificate'
        WHEN error ~ 'connect|os error|not read within' THEN 'unreachable'
        ELSE 'other' END
$function$;

-- Records events and their deliveries. Producers call outbox_enqueue or outbox_enqueue_many.
CREATE OR REPLACE FUNCTION outbox_fan_out(event_types text[], aggregate_ids text[], payloads bytea[], event_ids uuid[],
    aggregate_names text[], ordering_keys text[], idempotency_keys text[], rendered_formats text[],
    body_positions integer[], body_formats text[], body_webhook_names text[], body_headers text[], body_bytes bytea[],
    decisions jsonb)
 RETURNS TABLE(event_position integer, event_id uuid, already boolean)
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET jit TO 'off'
AS $function$
BEGIN
    RETURN QUERY SELECT u.i::integer, u.id, u.done
                   FROM outbox_record_events($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, NULL, NULL, NULL) AS r,
                        unnest(r.ids, r.done) WITH ORDINALITY AS u (id, done, i);
END $function$;

-- Internal. Fans out all staged events and claims their idle lanes, unless they are too many. See
-- outbox_fan_out_staged.
CREATE OR REPLACE FUNCTION outbox_fan_out_short(from_id bigint, until_id bigint, events_max integer, worker uuid,
    lanes_max integer, offered_endpoints uuid[], offered_versions timestamp with time zone[],
    offered_leases_ms integer[])
 RETURNS TABLE(events integer, last_id bigint, has_unclaimed boolean, needs_router boolean, lane_id bigint,
    endpoint_id uuid, epoch bigint, done_seq bigint, last_seq bigint, others boolean, delivery_id uuid, event_id uuid,
    event_type text, aggregate_id text, aggregate_name text, payload bytea, created_at timestamp with time zone)
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
DECLARE
    -- For each event, in the order of staged_id.
    staged_ids bigint[]; staged_places tid[]; ids uuid[]; types text[]; aggregates text[]; names text[]; keys text[];
    bytes integer[]; is_matched boolean[]; is_head boolean[]; places tid[]; payloads bytea[];
    -- For each delivery, by lane: the positions of its event and its lane in these arrays, and its id.
    event_of integer[]; lane_of integer[]; delivery_ids uuid[];
    -- For each lane, in the order of ids: its endpoint, its first delivery and their number, the end of a lease that it
    -- may get, its last number before the batch, and what a claim returns.
    lanes bigint[]; lane_endpoints uuid[]; starts integer[]; sizes integer[]; leases timestamptz[]; bases bigint[];
    epochs bigint[]; has_others boolean[];
    -- The positions of the claimed lanes.
    claimed integer[];
    -- The lanes that do not exist yet.
    new_endpoints uuid[]; new_keys text[];
    -- For each offered endpoint, the leases that its lanes may get.
    leased integer[];
    batch_bytes bigint; claim_bytes integer; delivery_count integer; lane_count integer; done integer; offer integer;
    lane integer; nth integer; began timestamptz; hash bytea; found_row record; unused xid8;
BEGIN
    -- 1. Read the staged events, without their payloads.
    SELECT count(*), sum(s.size), array_agg(s.staged_id), array_agg(s.place), array_agg(s.event_id), array_agg(s.event_type),
           array_agg(s.aggregate_id), array_agg(s.aggregate_name), array_agg(s.ordering_key), array_agg(s.size)
      INTO events, batch_bytes, staged_ids, staged_places, ids, types, aggregates, names, keys, bytes
      FROM (SELECT x.staged_id, x.ctid AS place, x.event_id, x.event_type, x.aggregate_id, x.aggregate_name, x.ordering_key,
                   octet_length(x.payload) AS size
              FROM outbox_staged_events AS x WHERE x.staged_id BETWEEN from_id AND until_id
             ORDER BY x.staged_id LIMIT events_max + 1) AS s;
    IF events = 0 THEN
        RETURN NEXT;
        RETURN;
    END IF;

    -- The limit on bytes is that of outbox_fit_staged.
    IF events > events_max OR batch_bytes > 8 * 1024 * 1024 THEN
        RETURN;
    END IF;
    -- At worst, step 2 compares every event with every endpoint. The general path does that once for events that are alike.
    IF events > 8 THEN
        PERFORM FROM pg_class AS c WHERE c.oid = 'endpoints'::regclass AND events * c.reltuples > 100000;
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;

    -- Take a transaction id before reading endpoints. The backfill of an endpoint that is added concurrently waits for all lower ids.
    unused := pg_current_xact_id();
    began := clock_timestamp();

    -- 2. List the deliveries and their lanes. If lanes are missing, create them and start again.
    LOOP
        delivery_count := 0;
        lane_count := 0;
        claim_bytes := 0;
        needs_router := false;
        new_endpoints := NULL;
        new_keys := NULL;
        is_matched := array_fill(false, ARRAY[events]);
        leased := NULL;

        FOR found_row IN
            SELECT m.i, m.endpoint_id, m.routed, m.key,
                   (SELECT k.lane_id FROM outbox_lane_keys AS k WHERE k.endpoint_id = m.endpoint_id AND k.ordering_key = m.key) AS lane_id
              FROM (SELECT s.i, e.endpoint_id, e.routed, CASE WHEN e.ordered OR e.routed THEN s.key ELSE ids[s.i]::text END AS key
                      -- In a loop's query, a subscript scans an array of text from its start. OFFSET 0 does that once for each event.
                      FROM (SELECT i, types[i] AS type, aggregates[i] AS aggregate, names[i] AS name, keys[i] AS key
                              FROM generate_series(1, events) AS i OFFSET 0) AS s,
                           outbox_subscribed_endpoints(s.type, s.aggregate, s.name) AS e
                     -- Only a router renders a published event in another format.
                     WHERE e.format = 'native' OR e.routed
                     LIMIT 2001) AS m
             ORDER BY 5, 1
        LOOP
            delivery_count := delivery_count + 1;
            IF delivery_count > 2000 THEN
                RETURN;
            ELSIF found_row.lane_id IS NULL THEN
                new_endpoints := new_endpoints || found_row.endpoint_id;
                new_keys := new_keys || found_row.key;
                CONTINUE;
            END IF;

            nth := found_row.i;
            IF lane_count = 0 OR lanes[lane_count] <> found_row.lane_id THEN
                lane_count := lane_count + 1;
                lanes[lane_count] := found_row.lane_id;
                lane_endpoints[lane_count] := found_row.endpoint_id;
                starts[lane_count] := delivery_count;

                -- A claim returns the lane's first payload, for which the worker keeps only so much memory free.
                offer := array_position(offered_endpoints, found_row.endpoint_id);
                IF offer > 0 AND coalesce(leased[offer], 0) < lanes_max AND NOT found_row.routed
                   AND bytes[nth] <= 64 * 1024 AND claim_bytes < 4 * 1024 * 1024 THEN
                    leased[offer] := coalesce(leased[offer], 0) + 1;
                    claim_bytes := claim_bytes + bytes[nth];
                    leases[lane_count] := began + offered_leases_ms[offer] * interval '1 millisecond';
                ELSE
                    leases[lane_count] := NULL;
                END IF;
            END IF;

            is_matched[nth] := true;
            event_of[delivery_count] := nth;
            lane_of[delivery_count] := lane_count;
            IF found_row.routed THEN
                -- The router adds the deliveries later.
                sizes[lane_count] := 0;
                needs_router := true;
            ELSE
                sizes[lane_count] := delivery_count - starts[lane_count] + 1;
                hash := outbox_delivery_hash(found_row.endpoint_id, ids[nth], types[nth]);
                delivery_ids[delivery_count] := outbox_uuid_v8(hash);
            END IF;
        END LOOP;

        EXIT WHEN new_keys IS NULL;
        PERFORM outbox_make_lanes(new_endpoints, new_keys, ids);
    END LOOP;
    IF false = ANY (is_matched) THEN
        PERFORM outbox_count_unmatched(types, is_matched);
    END IF;

    -- 3. Lock the lanes in the order of their ids, reserve their numbers, and claim those that are idle. An offer applies
    -- only while its endpoint is active, and has the settings that the worker knows.
    done := 0;
    FOR found_row IN
        UPDATE outbox_lanes AS l
           SET last_seq = l.last_seq + sizes[i],
               held_since = CASE WHEN sizes[i] = 0 THEN began END,
               ready_at = coalesce(l.ready_at, w.lease, CASE WHEN sizes[i] > 0 THEN began END),
               leased_until = CASE WHEN l.ready_at IS NULL THEN w.lease ELSE l.leased_until END,
               owner = CASE WHEN l.ready_at IS NULL AND w.lease IS NOT NULL THEN worker ELSE l.owner END,
               epoch = CASE WHEN l.ready_at IS NULL AND w.lease IS NOT NULL THEN l.epoch + 1 ELSE l.epoch END
          -- OFFSET 0 computes the lease once for all its uses.
          FROM (SELECT i, (SELECT leases[i] FROM endpoints AS e
                            WHERE e.endpoint_id = lane_endpoints[i] AND e.state = 'active'
                              AND e.updated_at = offered_versions[array_position(offered_endpoints, e.endpoint_id)]) AS lease
                  FROM generate_series(1, lane_count) AS i OFFSET 0) AS w
         WHERE l.ctid = (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = lanes[i] ORDER BY x.turn DESC LIMIT 1)
           AND l.held_since IS NULL
        -- An idle lane had no owner.
        RETURNING i, l.last_seq - sizes[i] AS base, l.done_seq = l.last_seq - sizes[i] AND l.owner IS NOT NULL AS is_claimed, l.epoch,
                  (SELECT s.last_success_at > l.updated_at FROM endpoint_successes AS s WHERE s.endpoint_id = l.endpoint_id) AS others
    LOOP
        done := done + 1;
        lane := found_row.i;
        bases[lane] := found_row.base;
        IF found_row.is_claimed THEN
            claimed := claimed || lane;
            epochs[lane] := found_row.epoch;
            has_others[lane] := found_row.others IS TRUE;
            is_head[event_of[starts[lane]]] := true;
        END IF;
    END LOOP;

    -- A held lane gets its deliveries from a job, which must not release it before this commit. Any other lane that was
    -- missed has changed meanwhile. Waiting for a lock here would break the order of ids.
    IF done < lane_count THEN
        PERFORM FROM generate_series(1, lane_count) AS i
          WHERE bases[i] IS NULL
            AND (SELECT x.held_since FROM outbox_lanes AS x WHERE x.lane_id = lanes[i]
                  ORDER BY x.turn DESC LIMIT 1 FOR UPDATE SKIP LOCKED) IS NULL;
        IF FOUND THEN
            RAISE SQLSTATE 'SH020';
        END IF;
    END IF;

    -- 4. Move the events. Their time is read under the lanes' locks, and a router starts at held_since.
    created_at := greatest(clock_timestamp(), began);
    done := 0;
    FOR found_row IN
        WITH taken AS (
            DELETE FROM outbox_staged_events AS s WHERE s.ctid = ANY (staged_places)
            RETURNING s.staged_id, s.event_id, s.event_type, s.aggregate_id, s.aggregate_name, s.ordering_key, s.payload
        )
        INSERT INTO outbox_events AS e (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at)
        SELECT t.event_id, t.event_type, t.aggregate_id, t.aggregate_name, t.ordering_key, t.payload,
               array_position(staged_ids, t.staged_id), created_at
          FROM taken AS t
        RETURNING e.position_in_call AS i, e.ctid AS place, CASE WHEN is_head[e.position_in_call] THEN e.payload END AS payload
    LOOP
        done := done + 1;
        places[found_row.i] := found_row.place;
        payloads[found_row.i] := found_row.payload;
    END LOOP;
    -- A batch for deferred keys has taken the others.
    IF done < events THEN
        RAISE SQLSTATE 'SH020';
    END IF;

    -- 5. Insert the deliveries.
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
    SELECT lanes[l], bases[l] + d - starts[l] + 1, delivery_ids[d], ids[i], created_at, places[i], types[i], aggregates[i], created_at
      FROM (SELECT d, lane_of[d] AS l, event_of[d] AS i FROM generate_series(1, delivery_count) AS d) AS listed
     WHERE bases[l] IS NOT NULL AND sizes[l] > 0;

    last_id := staged_ids[events];
    has_unclaimed := coalesce(cardinality(claimed), 0) < lane_count;
    IF claimed IS NULL THEN
        RETURN NEXT;
        RETURN;
    END IF;
    FOREACH lane IN ARRAY claimed LOOP
        lane_id := lanes[lane];
        endpoint_id := lane_endpoints[lane];
        epoch := epochs[lane];
        done_seq := bases[lane];
        last_seq := done_seq + sizes[lane];
        others := has_others[lane];
        delivery_id := delivery_ids[starts[lane]];

        nth := event_of[starts[lane]];
        event_id := ids[nth];
        event_type := types[nth];
        aggregate_id := aggregates[nth];
        aggregate_name := names[nth];
        payload := payloads[nth];
        RETURN NEXT;
    END LOOP;
END $function$;

-- For workers before 0.10.0. Fans out the only staged event, if that claims its only lane. Otherwise it changes
-- nothing, and last_id is NULL.
CREATE OR REPLACE FUNCTION outbox_fan_out_single(from_id bigint, worker uuid, offered_endpoints uuid[],
    offered_versions timestamp with time zone[], offered_leases_ms integer[], OUT last_id bigint, OUT lane_id bigint,
    OUT endpoint_id uuid, OUT epoch bigint, OUT last_seq bigint, OUT others boolean, OUT delivery_id uuid,
    OUT event_id uuid, OUT event_type text, OUT aggregate_id text, OUT aggregate_name text, OUT payload bytea,
    OUT created_at timestamp with time zone)
 RETURNS record
 LANGUAGE plpgsql
 SET lock_timeout TO '10ms'
AS $function$
BEGIN
    IF NOT pg_try_advisory_xact_lock(1936223003, 'outbox_staged_events'::regclass::integer) THEN
        RETURN;
    END IF;
    SELECT s.last_id, s.lane_id, s.endpoint_id, s.epoch, s.last_seq, s.others, s.delivery_id,
           s.event_id, s.event_type, s.aggregate_id, s.aggregate_name, s.payload, s.created_at
      INTO STRICT last_id, lane_id, endpoint_id, epoch, last_seq, others, delivery_id,
           event_id, event_type, aggregate_id, aggregate_name, payload, created_at
      FROM outbox_fan_out_short(from_id, 9223372036854775807, 1, worker, 1, offered_endpoints, offered_versions, offered_leases_ms) AS s
     WHERE s.lane_id IS NOT NULL AND NOT s.has_unclaimed;
EXCEPTION WHEN no_data_found OR too_many_rows OR SQLSTATE 'SH020' OR lock_not_available OR deadlock_detected THEN
    last_id := NULL;
END $function$;

-- Fans out one batch of published events. Internal: workers call it.
CREATE OR REPLACE FUNCTION outbox_fan_out_staged(from_id bigint, until_id bigint, only_keys text[],
    skipped_keys text[], events_max integer, lock_timeout_ms integer, worker uuid, claim_events_max integer,
    offered_endpoints uuid[], offered_versions timestamp with time zone[], offered_leases_ms integer[])
 RETURNS TABLE(outcome text, events integer, last_id bigint, has_unclaimed boolean, needs_router boolean,
    lane_id bigint, endpoint_id uuid, epoch bigint, done_seq bigint, last_seq bigint, others boolean, delivery_id uuid,
    event_id uuid, event_type text, aggregate_id text, aggregate_name text, payload bytea,
    created_at timestamp with time zone)
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
 SET lock_timeout TO '0'
AS $function$
DECLARE
    batch record;
    unused text;
BEGIN
    IF only_keys IS NULL AND NOT pg_try_advisory_xact_lock(1936223003, 'outbox_staged_events'::regclass::integer) THEN
        outcome := 'busy';
        events := 0;
        RETURN NEXT;
        RETURN;
    END IF;
    unused := set_config('lock_timeout', lock_timeout_ms::text, true);

    IF only_keys IS NULL AND skipped_keys IS NULL THEN
        BEGIN
            RETURN QUERY SELECT 'done', s.* FROM outbox_fan_out_short(from_id, until_id, least(events_max, 400), worker,
                claim_events_max, offered_endpoints, offered_versions, offered_leases_ms) AS s;
            IF FOUND THEN
                RETURN;
            END IF;
        -- The general path ends its batch before a repeated event id.
        EXCEPTION WHEN SQLSTATE 'SH020' OR unique_violation THEN
            NULL;
        END;
    END IF;

    batch := outbox_choose_staged(from_id, until_id, only_keys, skipped_keys, events_max);
    outcome := CASE WHEN batch.has_more THEN 'more' ELSE 'done' END;
    events := 0;
    -- An empty DELETE would still lock the table, and the floor waits for every transaction that has.
    IF batch.chosen IS NOT NULL THEN
        SELECT m.events, m.last_id, m.has_unclaimed, m.needs_router INTO events, last_id, has_unclaimed, needs_router
          FROM outbox_move_staged(batch.chosen) AS m;
    END IF;
    RETURN NEXT;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    outcome := 'locked';
    events := 0;
    RETURN NEXT;
END $function$;

-- The endpoints whose scopes include an aggregate, each once, with or without those that have the scope *. Internal.
CREATE OR REPLACE FUNCTION outbox_find_by_scope(aggregate_id text, aggregate_name text, includes_unscoped boolean)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE sql
 STABLE
AS $function$
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = ANY (
               ARRAY['=' || $1, CASE WHEN $3 THEN '*' END] || CASE WHEN strpos($2, '/') > 0 THEN outbox_group_keys($2) END)
       AND (e.aggregate_group IS NULL OR starts_with($2, e.aggregate_group || '/'))
    UNION ALL
    SELECT * FROM outbox_listed_endpoints($1, $2)
     WHERE (SELECT min(outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C") FROM endpoints AS e) = ''
    UNION ALL
    SELECT * FROM outbox_other_case_endpoints($1, $2) WHERE outbox_ignores_case($2)
$function$;

-- A hash of the values that decide which endpoints receive an event. Internal.
CREATE OR REPLACE FUNCTION outbox_fingerprint(event_type text, aggregate_id text, aggregate_name text)
 RETURNS bigint
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT hashtextextended(coalesce($3, $2) COLLATE "C", hashtextextended($2 COLLATE "C", hashtextextended($1 COLLATE "C", 0)))
$function$;

-- The first of these staged events that fit in one batch. Internal.
CREATE OR REPLACE FUNCTION outbox_fit_staged(chosen bigint[])
 RETURNS bigint[]
 LANGUAGE plpgsql
AS $function$
DECLARE
    bytes_max CONSTANT integer := 8 * 1024 * 1024;
    deliveries_max CONSTANT integer := 50000;
    ids uuid[];
    sizes integer[];
    bytes bigint;
    types text[];
    aggregates text[];
    names text[];
    fitting integer;
    alike record;
BEGIN
    SELECT array_agg(staged_id), array_agg(event_id), array_agg(size), sum(size), array_agg(event_type), array_agg(aggregate_id), array_agg(aggregate_name)
      INTO chosen, ids, sizes, bytes, types, aggregates, names
      FROM (SELECT s.* FROM unnest(chosen) WITH ORDINALITY AS c (id, i),
                   LATERAL (SELECT staged_id, event_id, octet_length(payload) AS size, event_type, aggregate_id, aggregate_name
                              FROM outbox_staged_events WHERE staged_id = c.id OFFSET 0) AS s
             ORDER BY c.i) AS s;
    -- A batch also ends before a repeated event id: the events of a batch share created_at, which completes their primary key.
    fitting := least(
        cardinality(chosen),
        (SELECT min(i) - 1 FROM (SELECT i, sum(size) OVER (ORDER BY i) AS total FROM unnest(sizes) WITH ORDINALITY AS u (size, i)) AS w
          WHERE bytes > bytes_max AND total > bytes_max),
        (SELECT min(i) - 1 FROM unnest(ids) WITH ORDINALITY AS u (id, i)
          WHERE (id IN (SELECT unnest(ids) GROUP BY 1 HAVING count(*) > 1)) IS TRUE AND i > array_position(ids, id)));
    IF outbox_has_few_endpoints(aggregates, names, deliveries_max / greatest(fitting, 1)) THEN
        RETURN chosen[:greatest(fitting, 1)];
    END IF;
    FOR alike IN SELECT g.first, (SELECT count(*) FROM outbox_subscribed_endpoints(g.type, g.id, g.name)) AS endpoints
                   FROM (SELECT min(i), type, id, name FROM unnest(types, aggregates, names) WITH ORDINALITY AS u (type, id, name, i)
                          GROUP BY 2, 3, 4 ORDER BY 1) AS g (first, type, id, name) LOOP
        EXIT WHEN alike.first > fitting;
        fitting := least(fitting, greatest(alike.first - 1, deliveries_max / greatest(alike.endpoints, 1)));
    END LOOP;
    RETURN chosen[:greatest(fitting, 1)];
END $function$;

-- Enables an endpoint that is resumed, and disables one with an owner that is paused for 410 Gone.
CREATE OR REPLACE FUNCTION outbox_follow_state_change()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
DECLARE
    first_failed_at timestamptz;
BEGIN
    IF NEW.state <> 'paused' THEN
        NEW.missed_since := least(OLD.missed_since, OLD.disabled_at);
        NEW.disabled_at := NULL;
    END IF;
    IF NEW.state = 'active' THEN
        NEW.resumed_at := clock_timestamp();
        -- Its retries can be hours apart.
        IF NEW.owner IS NOT NULL THEN
            PERFORM outbox_end_backoff(NEW.endpoint_id);
        END IF;
    ELSIF NEW.state = 'paused' AND NEW.owner IS NOT NULL AND NEW.disabled_at IS NULL
          AND outbox_is_gone(NEW.state_reason, NEW.gone_reason) THEN
        NEW.disabled_at := clock_timestamp();
        INSERT INTO endpoint_failures AS f (endpoint_id, began_at, failed_at, failed_at_uptime_s, cause, reported)
        VALUES (NEW.endpoint_id, NEW.disabled_at, NEW.disabled_at, 0, 'http_410', 'disabled')
            ON CONFLICT (endpoint_id) DO UPDATE SET failed_at = excluded.failed_at, cause = excluded.cause, reported = excluded.reported
        RETURNING f.began_at INTO first_failed_at;
        PERFORM outbox_publish_transition('disabled', NEW.endpoint_id, NEW.name, NEW.owner, 'http_410', first_failed_at);
    END IF;
    RETURN NEW;
END $function$;

-- Deletes the outbox_lane_keys rows of deleted lanes.
CREATE OR REPLACE FUNCTION outbox_forget_lane_keys()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    DELETE FROM outbox_lane_keys AS k USING gone AS g WHERE k.endpoint_id = g.endpoint_id AND k.ordering_key = g.ordering_key;
    RETURN NULL;
END $function$;

-- The keys in endpoints_by_scope_key of the groups that contain a name. Internal.
CREATE OR REPLACE FUNCTION outbox_group_keys(aggregate_name text)
 RETURNS text[]
 LANGUAGE plpgsql
 IMMUTABLE PARALLEL SAFE
AS $function$
DECLARE
    parts text[] := string_to_array(left($1, 500), '/');
    keys text[];
BEGIN
    FOR depth IN 1..coalesce(cardinality(parts) - (length($1) <= 500)::integer, 0) LOOP
        keys[depth] := '/' || array_to_string(parts[:depth], '/');
    END LOOP;
    RETURN keys;
END $function$;

-- True only if the scopes of at most this many endpoints can include any of these aggregates. Internal.
CREATE OR REPLACE FUNCTION outbox_has_few_endpoints(aggregate_ids text[], aggregate_names text[],
    endpoints_max integer)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
DECLARE
    groups text[] := ARRAY(SELECT DISTINCT left(name, length(name) - length(split_part(name, '/', -1))) COLLATE "C"
                             FROM unnest(aggregate_names) AS name);
    scope_keys text[];
BEGIN
    IF cardinality(groups) > endpoints_max THEN
        RETURN false;
    END IF;
    scope_keys := ARRAY['*', ''] || ARRAY(SELECT DISTINCT '=' || unnest(aggregate_ids) COLLATE "C")
                                 || ARRAY(SELECT unnest(outbox_group_keys(prefix)) FROM unnest(groups) AS prefix);
    RETURN NOT EXISTS (SELECT FROM endpoints AS e
                        WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = ANY (scope_keys)
                       OFFSET endpoints_max);
END $function$;

-- Whether globs select this name in any case. Internal.
CREATE OR REPLACE FUNCTION outbox_ignores_case(aggregate_name text)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    SELECT strpos($1, '/') > 0 AND surehook_is_forge_name($1)
$function$;

-- Inserts deliveries under the numbers that outbox_extend_lanes reserved. Returns whether there were any. Internal.
CREATE OR REPLACE FUNCTION outbox_insert_deliveries(ids uuid[], aggregate_ids text[], places tid[],
    positions integer[], webhooks text[], endpoints uuid[], starts integer[], sizes integer[], lane_ids bigint[],
    last_seqs bigint[], at timestamp with time zone)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
BEGIN
    -- OFFSET 0 keeps the hash from being computed once for each of its uses.
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
    SELECT lane_ids[l], last_seqs[l] + d - starts[l] + 1, outbox_uuid_v8(hash), ids[i], at, places[i], webhooks[d], aggregate_ids[i], at
      FROM (SELECT l, d, positions[d] AS i, outbox_delivery_hash(endpoints[l], ids[positions[d]], webhooks[d]) AS hash
              FROM (SELECT l, generate_series(starts[l], starts[l] + sizes[l] - 1) AS d
                      FROM generate_subscripts(lane_ids, 1) AS l WHERE last_seqs[l] IS NOT NULL) AS numbered OFFSET 0) AS hashed;
    RETURN FOUND;
END $function$;

-- Inserts events, and returns their ctids by position. Internal.
CREATE OR REPLACE FUNCTION outbox_insert_events(ids uuid[], event_types text[], aggregate_ids text[],
    aggregate_names text[], ordering_keys text[], payloads bytea[], is_known boolean[], decisions jsonb,
    at timestamp with time zone, OUT places tid[])
 RETURNS tid[]
 LANGUAGE plpgsql
AS $function$
DECLARE
    positions integer[];
    inserted_at tid[];
BEGIN
    WITH inserted AS (
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at, routes)
        SELECT ids[i], event_types[i], aggregate_ids[i], coalesce(aggregate_names[i], aggregate_ids[i]),
               coalesce(ordering_keys[i], aggregate_ids[i]), payloads[i], i, at, decisions -> (i - 1)
          FROM generate_subscripts(ids, 1) AS i WHERE is_known[i] IS NOT TRUE
        RETURNING position_in_call, ctid AS place
    )
    SELECT array_agg(position_in_call), array_agg(place) INTO positions, inserted_at FROM inserted;
    FOR r IN 1..coalesce(cardinality(positions), 0) LOOP
        places[positions[r]] := inserted_at[r];
    END LOOP;
END $function$;

-- Whether an element of endpoints.excluded_scopes matches an aggregate. Internal.
CREATE OR REPLACE FUNCTION outbox_is_excluded(exclusions jsonb, aggregate_id text, aggregate_name text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
    RETURN EXISTS (SELECT FROM jsonb_array_elements($1) AS s (scope)
                    WHERE CASE WHEN outbox_scope_matches(s.scope, $2, $3) THEN true
                               WHEN outbox_scope_matches_any_case(s.scope, $3) THEN outbox_ignores_case($3) END);
END $function$;

-- Whether an endpoint was paused for 410 Gone. Releases up to 0.3.0 store only their wording. Internal.
CREATE OR REPLACE FUNCTION outbox_is_gone(state_reason text, gone_reason text)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT (state_reason = gone_reason OR starts_with(state_reason, 'it answered 410')) IS TRUE
$function$;

-- Internal. Whether the event is a push, or was relayed from a forge.
CREATE OR REPLACE FUNCTION outbox_is_repository_event(event_type text)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT event_type = 'RepositoryPushed' OR starts_with(event_type, 'surehook.relay.')
$function$;

-- Internal. Whether a row of outbox_attempts withheld its delivery.
CREATE OR REPLACE FUNCTION outbox_is_withheld(ends text, cause_code text, worker uuid)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    -- 0.6.0 stores no code. Its workers skip for no other reason, and an operator's skip has no worker.
    SELECT (ends = 'skipped' AND coalesce(cause_code = 'withheld', worker IS NOT NULL)) IS TRUE
$function$;

-- Internal. The subject of an alert or an application's event, as a surehook server names it, or NULL.
CREATE OR REPLACE FUNCTION outbox_lane_subject(payload bytea)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE STRICT COST 1000
AS $function$
DECLARE
    body json;
BEGIN
    IF position('"ref"' IN payload) = 0 AND position('"dedup_key"' IN payload) = 0 THEN
        RETURN NULL;
    END IF;
    body := replace(convert_from(payload, 'UTF8'), E'\\u0000', E'\\u0001')::json;
    RETURN coalesce(body ->> 'ref', 'alert ' || (body ->> 'dedup_key'));
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $function$;

-- The most events in a batch, given the number of endpoints. Internal.
CREATE OR REPLACE FUNCTION outbox_limit_batch(events_max integer)
 RETURNS integer
 LANGUAGE plpgsql
 STABLE
AS $function$
DECLARE
    -- At worst, every event is compared with every endpoint.
    comparisons_max CONSTANT integer := 5000000;
    endpoints real := (SELECT c.reltuples FROM pg_class AS c WHERE c.oid = 'endpoints'::regclass);
BEGIN
    RETURN least(events_max, ceil(comparisons_max / greatest(endpoints, 1)));
END $function$;

-- Internal. The grants in an access control list, except the owner's own.
CREATE OR REPLACE FUNCTION outbox_list_grants(acl aclitem[])
 RETURNS TABLE(grantor oid, grantee text, privilege text)
 LANGUAGE sql
 STABLE ROWS 10
AS $function$
    SELECT a.grantor, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, a.privilege_type
      FROM aclexplode(acl) AS a WHERE a.grantee <> a.grantor
$function$;

-- The endpoints with a list of scopes that includes an aggregate. Internal.
CREATE OR REPLACE FUNCTION outbox_listed_endpoints(aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'on'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
    keys text[] := ARRAY(SELECT left($2, n) FROM generate_series(0, least(length($2), 64)) AS n) || $1;
BEGIN
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types
      FROM (SELECT * FROM endpoints
             WHERE scopes IS NOT NULL
               AND (jsonb_path_query_array(scopes, '$[*].aggregate_id') || jsonb_path_query_array(scopes, '$[*].prefix')) ?| keys
            OFFSET 0) AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) = ''
       AND EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches(s.scope, $1, $2))
       AND CASE WHEN e.scopes @> '[{"aggregate_id": "(exclusions)"}]'
                THEN NOT outbox_is_excluded(e.excluded_scopes, $1, $2) ELSE true END;
END $function$;

-- Creates missing lanes. During an unsettled backfill of their endpoint they start held, unless their key is in
-- event_ids or event_ids is NULL.
CREATE OR REPLACE FUNCTION outbox_make_lanes(endpoint_ids uuid[], ordering_keys text[], event_ids uuid[])
 RETURNS void
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
BEGIN
    WITH made AS (
        INSERT INTO outbox_lane_keys AS made (endpoint_id, ordering_key, lane_id)
        SELECT e, k, nextval('outbox_lanes_lane_id_seq') FROM unnest(endpoint_ids, ordering_keys) AS u (e, k) ORDER BY e, k
        ON CONFLICT ON CONSTRAINT outbox_lane_keys_pkey DO NOTHING
        RETURNING made.endpoint_id, made.ordering_key, made.lane_id
    )
    -- The lane of one event of an endpoint that wants no order is named by its id, and is never held.
    INSERT INTO outbox_lanes (lane_id, endpoint_id, ordering_key, held_since) OVERRIDING SYSTEM VALUE
    SELECT m.lane_id, m.endpoint_id, m.ordering_key,
           (SELECT CASE WHEN m.ordering_key <> ALL (event_ids::text[]) THEN clock_timestamp() END FROM outbox_jobs AS j
             WHERE j.kind = 'backfill' AND j.state = 'running' AND j.endpoint_id = m.endpoint_id AND NOT j.settled)
      FROM made AS m;
END $function$;

-- Lists the deliveries that events need, and their lanes. Internal.
CREATE OR REPLACE FUNCTION outbox_match_events(ids uuid[], event_types text[], aggregate_ids text[],
    aggregate_names text[], ordering_keys text[], is_known boolean[], rendered_formats text[], body_names jsonb,
    decisions jsonb, OUT positions integer[], OUT webhooks text[], OUT endpoints uuid[], OUT keys text[],
    OUT starts integer[], OUT sizes integer[], OUT needs_router boolean)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
DECLARE
    to_endpoints uuid[];
    to_keys text[];
    missing text[];
    lane integer := 0;
    is_accounted_for boolean[] := coalesce(is_known, array_fill(false, ARRAY[cardinality(ids)]));
    unused xid8;
BEGIN
    -- Take a transaction id before reading endpoints. The backfill of an endpoint that is added concurrently waits for all lower ids.
    unused := pg_current_xact_id();
    -- A webhook without a name marks a format that was not rendered, or a missing decision.
    -- No aggregate here may have DISTINCT or ORDER BY: PostgreSQL 16 and later would sort the input of all of them for it.
    SELECT array_agg(i), array_agg(webhook_name), array_agg(endpoint_id), array_agg(lane_key),
           array_agg(format) FILTER (WHERE webhook_name IS NULL AND NOT routed)
      INTO positions, webhooks, to_endpoints, to_keys, missing
      FROM (SELECT i, e.endpoint_id, e.format, e.routed, w.webhook_name,
                   CASE WHEN e.ordered OR w.webhook_name IS NULL
                        THEN coalesce(ordering_keys[i], aggregate_ids[i]) ELSE ids[i]::text END COLLATE "C" AS lane_key
              FROM (SELECT event_types[p], aggregate_ids[p], coalesce(aggregate_names[p], aggregate_ids[p]), array_agg(p)
                      FROM generate_subscripts(ids, 1) AS p WHERE is_known[p] IS NOT TRUE GROUP BY 1, 2, 3) AS alike (type, id, name, members)
             CROSS JOIN LATERAL (SELECT s.endpoint_id, s.format, s.ordered, s.routed, unnest(alike.members) AS i
                                   FROM outbox_subscribed_endpoints(alike.type, alike.id, alike.name) AS s) AS e
             CROSS JOIN LATERAL jsonb_array_elements_text(CASE
                       WHEN e.routed OR (decisions -> (i - 1)) ? e.endpoint_id::text
                       THEN coalesce(decisions #> ARRAY[(i - 1)::text, e.endpoint_id::text, 'webhooks'], '[null]')
                       WHEN e.format = 'native' THEN jsonb_build_array(alike.type)
                       WHEN e.format <> ALL (rendered_formats) THEN '[null]'
                       ELSE body_names -> concat(i, ' ', e.format) END) WITH ORDINALITY AS w (webhook_name, nth)
             ORDER BY lane_key, e.endpoint_id, i, w.nth) AS f;
    IF missing IS NOT NULL THEN
        RAISE EXCEPTION 'an endpoint wants a format that was not rendered: %',
            (SELECT string_agg(DISTINCT m, ', ') FROM unnest(missing) AS m) USING ERRCODE = 'SH001';
    END IF;
    needs_router := false;
    FOR d IN 1..coalesce(cardinality(positions), 0) LOOP
        is_accounted_for[positions[d]] := true;
        IF lane = 0 OR to_endpoints[d] <> endpoints[lane] OR to_keys[d] IS DISTINCT FROM keys[lane] THEN
            lane := lane + 1;
            endpoints[lane] := to_endpoints[d];
            keys[lane] := to_keys[d];
            starts[lane] := d;
        END IF;
        IF webhooks[d] IS NULL OR sizes[lane] = 0 THEN
            sizes[lane] := 0;
            needs_router := true;
        ELSE
            sizes[lane] := d - starts[lane] + 1;
        END IF;
    END LOOP;
    IF false = ANY (is_accounted_for) THEN
        PERFORM outbox_count_unmatched(event_types, is_accounted_for);
    END IF;
END $function$;

-- Whether a glob among these event types matches one. An invalid glob matches nothing. Internal.
CREATE OR REPLACE FUNCTION outbox_matches_type_glob(event_types text[], event_type text)
 RETURNS boolean
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
DECLARE
    glob text;
    literal text;
    regex text;
BEGIN
    FOREACH glob IN ARRAY event_types LOOP
        literal := split_part(translate(glob, '?[{', '***'), '*', 1);
        CONTINUE WHEN (literal <> glob AND starts_with(event_type, literal)) IS NOT TRUE;
        IF strpos(glob, '[') = 0 AND strpos(glob, '{') = 0 THEN
            -- A backslash is an ordinary character, because the class names of PHP contain it.
            IF event_type LIKE translate(replace(replace(replace(glob, '\', '\\'), '%', '\%'), '_', '\_'), '*?', '%_') THEN
                RETURN true;
            END IF;
            CONTINUE;
        END IF;
        -- The expression omits the literal start, so that endpoints share PostgreSQL's few cached ones.
        regex := regexp_replace(substr(glob, length(literal) + 1), '[\\.+^$|()]', '\\\&', 'g');
        regex := replace(replace(regex, '[\^', '[^'), '[!', '[^');
        regex := regexp_replace(regex, '\*(?![^[]*\])', '.*', 'g');
        regex := regexp_replace(regex, '\?(?![^[]*\])', '.', 'g');
        regex := translate(regexp_replace(regex, ',(?=[^{}]*})', '|', 'g'), '{}', '()');
        BEGIN
            IF (substr(event_type, length(literal) + 1) COLLATE "C") ~ ('^(?:' || regex || ')$') THEN
                RETURN true;
            END IF;
        EXCEPTION WHEN invalid_regular_expression THEN
            -- Any text was a valid event type in earlier releases, and one endpoint must not stop the others' events.
            NULL;
        END;
    END LOOP;
    RETURN false;
END $function$;

-- The endpoints that select an event of this type and aggregate, including disabled ones, which a backfill can serve.
-- surehook.* events need an explicit subscription.
CREATE OR REPLACE FUNCTION outbox_matching_endpoints(event_type text, aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean)
 LANGUAGE sql
 STABLE
AS $function$
    SELECT s.endpoint_id, s.format, s.ordered FROM outbox_selecting_endpoints($1, $2, $3) AS s
$function$;

-- Turns those of these staged events that still exist into events and deliveries. Internal.
CREATE OR REPLACE FUNCTION outbox_move_staged(chosen bigint[], OUT events integer, OUT last_id bigint,
    OUT has_unclaimed boolean, OUT needs_router boolean)
 RETURNS record
 LANGUAGE plpgsql
 SET work_mem TO '16MB'
AS $function$
DECLARE
    unused boolean;
BEGIN
    WITH taken AS (
        DELETE FROM outbox_staged_events AS s WHERE s.staged_id = ANY (chosen)
        RETURNING s.staged_id, s.event_id, s.event_type, s.aggregate_id, s.aggregate_name, s.ordering_key, s.payload
    ), batch AS MATERIALIZED (
        SELECT array_agg(staged_id) AS staged_ids, array_agg(event_id) AS ids, array_agg(event_type) AS types,
               array_agg(aggregate_id) AS aggregates, array_agg(aggregate_name) AS names, array_agg(ordering_key) AS keys
          FROM (SELECT staged_id, event_id, event_type, aggregate_id, aggregate_name, ordering_key FROM taken ORDER BY staged_id) AS t
        HAVING count(*) > 0
    ), reserved AS MATERIALIZED (
        SELECT b.staged_ids, b.ids, b.aggregates, m.positions, m.webhooks, m.endpoints, m.starts, m.sizes, m.needs_router,
               l.at, l.lane_ids, l.last_seqs, l.has_unclaimed
          FROM batch AS b,
               outbox_match_events(b.ids, b.types, b.aggregates, b.names, b.keys, NULL, NULL, NULL, NULL) AS m,
               outbox_extend_lanes(m.endpoints, m.keys, m.sizes, b.ids, NULL, NULL, NULL) AS l
    ), inserted AS (
        -- width_bucket finds a position in a sorted array by binary search.
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at)
        SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload,
               width_bucket(staged_id, (SELECT staged_ids FROM reserved)), (SELECT at FROM reserved)
          FROM taken
        RETURNING position_in_call, ctid AS place
    )
    SELECT cardinality(r.staged_ids), r.staged_ids[cardinality(r.staged_ids)], r.has_unclaimed, r.needs_router,
           outbox_insert_deliveries(r.ids, r.aggregates, ARRAY(SELECT place FROM inserted ORDER BY position_in_call),
                                    r.positions, r.webhooks, r.endpoints, r.starts, r.sizes, r.lane_ids, r.last_seqs, r.at)
      INTO events, last_id, has_unclaimed, needs_router, unused
      FROM reserved AS r;
    -- A batch for deferred keys can have taken them all.
    events := coalesce(events, 0);
END $function$;

-- Internal. When the oldest of the next deliveries of these lanes was created.
CREATE OR REPLACE FUNCTION outbox_oldest_head(lane_ids bigint[], done_seqs bigint[])
 RETURNS timestamp with time zone
 LANGUAGE plpgsql
 STABLE STRICT
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
AS $function$
BEGIN
    RETURN (SELECT min(head.created_at) FROM unnest(lane_ids, done_seqs) AS l (lane_id, done_seq)
             CROSS JOIN LATERAL (SELECT d.created_at FROM outbox_deliveries AS d
                                  WHERE d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 LIMIT 1) AS head);
END $function$;

-- The endpoints whose scopes include an aggregate only if case is ignored. Internal.
CREATE OR REPLACE FUNCTION outbox_other_case_endpoints(aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'on'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
    keys text[] := ARRAY(SELECT left(lower($2 COLLATE "C"), n) FROM generate_series(0, least(length($2), 64)) AS n);
BEGIN
    -- The keys of groups start with a slash, which precedes the digit 0.
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" >= '/'
       AND outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" < '0'
       AND starts_with(lower($2 COLLATE "C"), lower(e.aggregate_group COLLATE "C") || '/')
       AND NOT starts_with($2, e.aggregate_group || '/');
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types
      FROM (SELECT * FROM endpoints
             WHERE scopes IS NOT NULL
               AND lower((jsonb_path_query_array(scopes, '$[*].prefix')::text) COLLATE "C")::jsonb ?| keys
            OFFSET 0) AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) = ''
       AND CASE WHEN EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches(s.scope, $1, $2))
                THEN false
                ELSE EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches_any_case(s.scope, $2)) END
       AND CASE WHEN e.scopes @> '[{"aggregate_id": "(exclusions)"}]'
                THEN NOT outbox_is_excluded(e.excluded_scopes, $1, $2) ELSE true END;
END $function$;

-- A payload as jsonb, or NULL if it is not JSON. Internal.
CREATE OR REPLACE FUNCTION outbox_payload_json(payload bytea)
 RETURNS jsonb
 LANGUAGE plpgsql
 IMMUTABLE STRICT
AS $function$
BEGIN
    RETURN convert_from(payload, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $function$;

-- Publishes an event in the caller's transaction and returns its id. It is delivered if and only if the transaction
-- commits.
CREATE OR REPLACE FUNCTION outbox_publish(event_type text, aggregate_id text, payload jsonb,
    event_id uuid DEFAULT NULL::uuid, ordering_key text DEFAULT NULL::text, idempotency_key text DEFAULT NULL::text,
    aggregate_name text DEFAULT NULL::text)
 RETURNS uuid
 LANGUAGE plpgsql
AS $function$
DECLARE
    body bytea := convert_to(payload::text, 'UTF8');
    id uuid := coalesce(event_id, outbox_uuid_v7());
    first_use record;
    fingerprint bigint;
    problem text := CASE
        WHEN coalesce(octet_length(event_type), 0) NOT BETWEEN 1 AND 200 THEN 'event_type must be 1 to 200 bytes long'
        WHEN coalesce(octet_length(aggregate_id), 0) NOT BETWEEN 1 AND 500 THEN 'aggregate_id must be 1 to 500 bytes long'
        WHEN payload IS NULL THEN 'payload must not be SQL NULL'
        WHEN octet_length(ordering_key) > 500 THEN 'ordering_key must be at most 500 bytes long'
        WHEN octet_length(idempotency_key) NOT BETWEEN 1 AND 500 THEN 'idempotency_key must be 1 to 500 bytes long'
        WHEN octet_length(aggregate_name) > 500 THEN 'aggregate_name must be at most 500 bytes long' END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox_publish: ' || problem;
    END IF;
    IF octet_length(body) > 1048576 THEN
        RAISE program_limit_exceeded USING
            MESSAGE = format('outbox_publish: the payload is %s bytes of JSON text; the limit is 1048576 (1 MiB)', octet_length(body)),
            HINT = 'Store large data elsewhere and publish a reference to it.';
    END IF;
    -- A new key is never read, so it takes no predicate lock. The loop repeats if retention deletes a known key in between.
    WHILE idempotency_key IS NOT NULL LOOP
        fingerprint := outbox_fingerprint(event_type, aggregate_id, aggregate_name);
        INSERT INTO outbox_idempotency_keys (idempotency_key, event_id, fingerprint)
        VALUES (outbox_publish.idempotency_key, id, fingerprint) ON CONFLICT DO NOTHING;
        EXIT WHEN FOUND;
        SELECT k.event_id, k.fingerprint INTO first_use FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = outbox_publish.idempotency_key;
        IF FOUND THEN
            IF first_use.fingerprint <> fingerprint THEN
                PERFORM outbox_warn_of_reused_key(idempotency_key, first_use.event_id, event_type, aggregate_id);
            END IF;
            RETURN first_use.event_id;
        END IF;
    END LOOP;
    INSERT INTO outbox_staged_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
    VALUES (id, event_type, aggregate_id, coalesce(aggregate_name, aggregate_id), coalesce(ordering_key, aggregate_id), body);
    -- Transactions that notify commit one at a time, so notify only a sleeping worker. Otherwise the shared lock keeps the
    -- worker from going to sleep before this transaction ends.
    IF NOT pg_try_advisory_xact_lock_shared(1936223001, 'outbox_staged_events'::regclass::integer) THEN
        NOTIFY surehook_publish;
    END IF;
    RETURN id;
END $function$;

-- Publishes that an endpoint with an owner is failing, was disabled or has recovered. Internal.
CREATE OR REPLACE FUNCTION outbox_publish_transition(transition text, endpoint_id uuid, name text, owner text,
    cause text, began_at timestamp with time zone)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
    type text := 'surehook.endpoint.' || transition;
    key text := 'surehook.alerts/endpoint/' || endpoint_id;
    rfc_3339 text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
    message text := CASE transition
        WHEN 'failing' THEN format('Webhooks to the endpoint %s are failing because %s.', name, outbox_describe_cause(cause))
        WHEN 'disabled' THEN format('The endpoint %s was disabled because %s.', name, outbox_describe_cause(cause))
        ELSE format('Webhooks to the endpoint %s are being delivered again.', name) END;
BEGIN
    IF owner IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO outbox_staged_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
    VALUES (outbox_uuid_v7(), type, key, key, key, convert_to(jsonb_build_object(
        'event_type', type, 'owner', owner, 'endpoint_id', endpoint_id, 'endpoint', name, 'cause', cause, 'message', message,
        'failing_since', to_char(began_at AT TIME ZONE 'UTC', rfc_3339),
        'occurred_at', to_char(clock_timestamp() AT TIME ZONE 'UTC', rfc_3339))::text, 'UTF8'));
    NOTIFY surehook_publish;
END $function$;

-- The ref of a push payload, or NULL if the payload is not valid. Internal.
CREATE OR REPLACE FUNCTION outbox_push_ref(payload bytea)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE STRICT
AS $function$
DECLARE
    header_end integer := position(',"before":' IN payload);
BEGIN
    -- In a captured push the ref precedes the commits, which need not be parsed.
    IF header_end > 0 AND substr(payload, 1, 44) = '{"event_type":"RepositoryPushed","event_id":' THEN
        payload := substr(payload, 1, header_end - 1) || '}'::bytea;
    END IF;
    RETURN replace(convert_from(payload, 'UTF8'), E'\\u0000', E'\\u0001')::json ->> 'ref';
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $function$;

-- Records events and their deliveries. Internal: producers call outbox_publish or outbox_enqueue.
CREATE OR REPLACE FUNCTION outbox_record_events(event_types text[], aggregate_ids text[], payloads bytea[],
    event_ids uuid[], aggregate_names text[], ordering_keys text[], idempotency_keys text[], rendered_formats text[],
    body_positions integer[], body_formats text[], body_webhook_names text[], body_headers text[], body_bytes bytea[],
    decisions jsonb, worker uuid, claim_endpoints uuid[], claim_leases_ms integer[], OUT ids uuid[],
    OUT done boolean[], OUT at timestamp with time zone, OUT claimed outbox_lanes[], OUT claimed_heads integer[],
    OUT has_unclaimed boolean, OUT needs_router boolean)
 RETURNS record
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
AS $function$
DECLARE
    n integer := cardinality(event_types);
    body_names jsonb;
    matched record;
    lanes record;
    places tid[];
    unused boolean;
BEGIN
    IF n = 0 THEN
        RETURN;
    END IF;
    IF cardinality(aggregate_ids) IS DISTINCT FROM n OR cardinality(payloads) IS DISTINCT FROM n THEN
        RAISE EXCEPTION 'outbox_enqueue_many: event_types, aggregate_ids and payloads differ in length' USING ERRCODE = '22023';
    END IF;
    FOR i IN 1..n LOOP
        ids[i] := coalesce(event_ids[i], outbox_uuid_v7());
        done[i] := false;
    END LOOP;
    IF num_nonnulls(VARIADIC idempotency_keys) > 0 THEN
        SELECT d.ids, d.is_known INTO ids, done
          FROM outbox_store_idempotency_keys(idempotency_keys, event_types, aggregate_ids, aggregate_names, ids) AS d;
    END IF;
    IF cardinality(body_positions) > 0 THEN
        SELECT jsonb_object_agg(concat(pos, ' ', format), names) INTO body_names
          FROM (SELECT pos, format, jsonb_agg(webhook_name ORDER BY nth) AS names
                  FROM unnest(body_positions, body_formats, body_webhook_names) WITH ORDINALITY AS b (pos, format, webhook_name, nth)
                 GROUP BY pos, format) AS g;
    END IF;
    matched := outbox_match_events(ids, event_types, aggregate_ids, aggregate_names, ordering_keys, done, rendered_formats, body_names, decisions);
    lanes := outbox_extend_lanes(matched.endpoints, matched.keys, matched.sizes, ids, worker, claim_endpoints, claim_leases_ms);
    at := lanes.at;
    places := outbox_insert_events(ids, event_types, aggregate_ids, aggregate_names, ordering_keys, payloads, done, decisions, at);
    IF cardinality(body_positions) > 0 THEN
        INSERT INTO outbox_bodies (event_id, format, webhook_name, headers, body, created_at)
        SELECT ids[b.pos], b.format, b.webhook_name, coalesce(b.headers, '{}')::jsonb, b.body, at
          FROM unnest(body_positions, body_formats, body_webhook_names, body_headers, body_bytes) AS b (pos, format, webhook_name, headers, body)
         WHERE NOT done[b.pos];
    END IF;
    unused := outbox_insert_deliveries(ids, aggregate_ids, places, matched.positions, matched.webhooks,
                                       matched.endpoints, matched.starts, matched.sizes, lanes.lane_ids, lanes.last_seqs, at);
    claimed := lanes.claimed;
    FOR c IN 1..coalesce(cardinality(claimed), 0) LOOP
        claimed_heads[c] := matched.positions[matched.starts[lanes.claimed_lanes[c]]];
    END LOOP;
    has_unclaimed := lanes.has_unclaimed;
    needs_router := matched.needs_router;
END $function$;

-- Internal. Advances outbox_retention.removed_until.
CREATE OR REPLACE FUNCTION outbox_record_removal()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    UPDATE outbox_retention SET removed_until = OLD.ends_at WHERE removed_until IS NULL OR removed_until < OLD.ends_at;
    RETURN NULL;
END $function$;

-- Internal. The refs that an event concerns, for alerts: default_branch, tags or other.
CREATE OR REPLACE FUNCTION outbox_ref_class(event_type text, payload bytea)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
    -- Both fields are near the start of a push, which is much cheaper to search than to parse.
    SELECT CASE WHEN starts_with(name, 'refs/tags/') THEN 'tags'
                WHEN name = 'refs/heads/' || split_part(split_part(header, '"default_branch":"', 2), '"', 1)
                THEN 'default_branch'
                ELSE 'other' END
      FROM encode(CASE event_type WHEN 'RepositoryPushed' THEN substr(payload, 1, 4096) END, 'escape') AS header,
           split_part(split_part(header, '"ref":"', 2), '"', 1) AS name
$function$;

-- The endpoints that may receive an alert or an event about an endpoint. One with an owner gets only the events about
-- that owner's endpoints, whatever its scope. Internal.
CREATE OR REPLACE FUNCTION outbox_reserved_event_endpoints(event_type text, aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
    subject uuid := substring($2 FROM '^surehook\.alerts/endpoint/([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})$');
BEGIN
    RETURN QUERY
    SELECT s.endpoint_id, s.format, s.ordered, s.routed, s.event_types
      FROM (SELECT * FROM outbox_find_by_scope($2, $3, false) UNION ALL SELECT * FROM outbox_unscoped_endpoints($1)) AS s
     WHERE (SELECT e.owner IS NULL FROM endpoints AS e WHERE e.endpoint_id = s.endpoint_id)
       -- An update that arrives after its resolve would open the incident again.
       AND (s.ordered OR s.format <> 'pagerduty' OR $1 <> 'surehook.alert.update');
    -- A later owner with the same name gets no notices about an erased endpoint.
    IF subject IS NOT NULL THEN
        PERFORM FROM endpoints AS e JOIN outbox_purges AS j ON j.owner = e.owner
          WHERE e.endpoint_id = subject AND subject = ANY (j.owner_endpoint_ids);
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE starts_with($1, 'surehook.endpoint.') AND e.owner = (SELECT owner FROM endpoints WHERE endpoint_id = subject)
       AND e.state <> 'removed' AND $1 = ANY (e.event_types);
END $function$;

-- Deletes all events, their deliveries and all idempotency keys, and keeps endpoints. Only the owner of the tables can
-- call it, and only in a database whose name contains the word "test".
CREATE OR REPLACE FUNCTION outbox_reset_for_tests()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
    -- A setting or an argument would be no protection: a test suite that is given the wrong URL would pass it along.
    IF current_database() !~* '(^|[^[:alpha:]])test($|[^[:alpha:]])' THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('outbox_reset_for_tests: refusing to delete all events, because %I is not a test database', current_database()),
            HINT = 'The name of a test database contains the word "test", as in test_shop or shop_test.';
    END IF;
    -- Without --schema, a producer can have privileges on the tables.
    IF NOT (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'outbox_events'::regclass) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('outbox_reset_for_tests: role %I does not own surehook''s tables', current_user),
            HINT = 'Call it as the role that ran surehook migrate in this database.';
    END IF;

    -- In the order in which a worker fills them, so that a fan-out in progress leaves nothing behind.
    DELETE FROM outbox_staged_events;
    DELETE FROM outbox_jobs;
    DELETE FROM outbox_purges;
    DELETE FROM outbox_lanes;
    DELETE FROM outbox_events;
    DELETE FROM outbox_bodies;
    DELETE FROM outbox_deliveries;
    DELETE FROM outbox_attempts;
    DELETE FROM outbox_dlq;
    DELETE FROM endpoint_failures;
    DELETE FROM outbox_statistics;
    DELETE FROM outbox_unmatched_events;
    DELETE FROM outbox_idempotency_keys;
END $function$;

-- The key of an endpoint in endpoints_by_scope_key. Lists have the smallest key. Internal.
CREATE OR REPLACE FUNCTION outbox_scope_key(state text, aggregate_id text, aggregate_group text, scopes jsonb)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    SELECT CASE WHEN $1 = 'removed' THEN NULL
                WHEN $2 IS NOT NULL THEN '=' || $2
                WHEN $3 IS NULL THEN '*'
                WHEN $3 = '(multiple)' AND $4 IS NOT NULL THEN ''
                ELSE '/' || left($3, 500) END
$function$;

-- Whether an element of endpoints.scopes includes an aggregate. Internal.
CREATE OR REPLACE FUNCTION outbox_scope_matches(scope jsonb, aggregate_id text, aggregate_name text)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    SELECT CASE WHEN starts_with($3, $1 ->> 'prefix') THEN substr($3, length($1 ->> 'prefix') + 1) ~ ($1 ->> 'regex')
                ELSE ($1 ->> 'aggregate_id' = $2) IS TRUE END
$function$;

-- Whether an element of endpoints.scopes is a glob that matches a name if case is ignored. Internal.
CREATE OR REPLACE FUNCTION outbox_scope_matches_any_case(scope jsonb, aggregate_name text)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    SELECT CASE WHEN starts_with(lower($2 COLLATE "C"), lower(($1 ->> 'prefix') COLLATE "C"))
                THEN (substr($2, length($1 ->> 'prefix') + 1) COLLATE "C") ~* ($1 ->> 'regex')
                ELSE false END
$function$;

-- Internal. Whether an endpoint has its owner's default scope, and no setting that asks for pushes.
CREATE OR REPLACE FUNCTION outbox_scope_omits_pushes(endpoint uuid)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
    -- An earlier release changes a scope without clearing has_default_scope.
    RETURN EXISTS (SELECT FROM endpoints AS e
                    WHERE e.endpoint_id = endpoint AND e.has_default_scope AND e.aggregate_group = e.owner
                      AND (e.event_types && '{push,RepositoryPushed}') IS NOT TRUE
                      AND e.format NOT IN ('github', 'gitea', 'gitlab') AND e.expect_status IS NULL);
END $function$;

-- The endpoints whose scopes include an aggregate, each once. Internal.
CREATE OR REPLACE FUNCTION outbox_scoped_endpoints(aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE sql
 STABLE
AS $function$
    SELECT * FROM outbox_find_by_scope($1, $2, true)
$function$;

-- The endpoints whose scope and event types match an event, and whether each needs a router. Internal.
CREATE OR REPLACE FUNCTION outbox_selecting_endpoints(event_type text, aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean)
 LANGUAGE sql
 STABLE
AS $function$
    SELECT e.endpoint_id, e.format, e.ordered, e.routed
      FROM (SELECT EXISTS (SELECT FROM (SELECT outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C"
                                          FROM endpoints AS e) AS k (key)
                            WHERE key BETWEEN '*' AND '*' ORDER BY key OFFSET 50 LIMIT 1),
                   starts_with($1, 'surehook.') AND NOT starts_with($1, 'surehook.relay.') OFFSET 0) AS given (has_many_unscoped, is_reserved),
           LATERAL (SELECT * FROM outbox_find_by_scope($2, $3, NOT given.has_many_unscoped) WHERE NOT given.is_reserved
                    UNION ALL
                    SELECT * FROM outbox_unscoped_endpoints($1) WHERE given.has_many_unscoped AND NOT given.is_reserved
                    UNION ALL
                    SELECT * FROM outbox_reserved_event_endpoints($1, $2, $3) WHERE given.is_reserved
                    OFFSET 0) AS e
     WHERE outbox_subscribes_to(e.event_types, e.format, $1)
       AND ($1 <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(e.endpoint_id))
$function$;

-- Maintains outbox_lanes.turn.
CREATE OR REPLACE FUNCTION outbox_set_lane_turn()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    NEW.turn := (NEW.last_seq + NEW.done_seq + NEW.epoch) / 32;
    RETURN NEW;
END $function$;

-- Ends the failures of endpoints that have recovered, and reports those that last without further requests. Internal.
CREATE OR REPLACE FUNCTION outbox_settle_failures(uptime_s double precision)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
    settled record;
BEGIN
    FOR settled IN
        SELECT f.endpoint_id, f.began_at, f.cause, f.reported, e.name, e.owner, e.state, x.has_recovered
          FROM endpoint_failures AS f JOIN endpoints AS e USING (endpoint_id) LEFT JOIN endpoint_successes AS s USING (endpoint_id)
         CROSS JOIN LATERAL (SELECT e.disabled_at IS NULL AND s.last_success_at > f.failed_at
                                    AND (f.reported IS DISTINCT FROM 'disabled' OR s.last_success_at > e.resumed_at) AS has_recovered) AS x
         WHERE x.has_recovered OR e.state = 'removed' OR e.owner IS NULL AND e.disable_after_s IS NULL
            -- No retry has confirmed the failure: it made a dead letter, or the receiver asked for a long wait.
            OR f.reported IS DISTINCT FROM 'failing' AND e.state = 'active' AND e.owner IS NOT NULL
               AND f.failed_at > coalesce(e.resumed_at, '-infinity') AND f.counted_s + uptime_s - f.failed_at_uptime_s > 180
           FOR NO KEY UPDATE OF e SKIP LOCKED
    LOOP
        IF settled.has_recovered OR settled.state = 'removed' OR settled.owner IS NULL THEN
            DELETE FROM endpoint_failures WHERE endpoint_id = settled.endpoint_id;
            CONTINUE WHEN settled.reported IS NULL OR settled.state = 'removed' OR settled.owner IS NULL;
            PERFORM outbox_publish_transition('recovered', settled.endpoint_id, settled.name, settled.owner, settled.cause, settled.began_at);
            PERFORM outbox_end_backoff(settled.endpoint_id);
        ELSE
            UPDATE endpoint_failures SET reported = 'failing' WHERE endpoint_id = settled.endpoint_id;
            PERFORM outbox_publish_transition('failing', settled.endpoint_id, settled.name, settled.owner, settled.cause, settled.began_at);
        END IF;
    END LOOP;
END $function$;

-- The staged_ids of a batch that is shared among scopes and aggregates, by priority. Internal.
CREATE OR REPLACE FUNCTION outbox_share_batch(oldest_keys text[], from_id bigint, skipped_keys text[],
    events_max integer)
 RETURNS bigint[]
 LANGUAGE plpgsql
AS $function$
DECLARE
    -- Lanes take most of a batch's time, and every new event waits for the batch in progress.
    keys_max CONSTANT integer := 500;
BEGIN
    RETURN ARRAY(
        WITH oldest AS (
            SELECT s.staged_id, k.key
              FROM (SELECT key COLLATE "C" FROM unnest(oldest_keys) WITH ORDINALITY AS u (key, i)
                     GROUP BY 1 ORDER BY min(i) LIMIT keys_max) AS k (key),
                   outbox_staged_of_key(k.key, from_id, events_max) AS s
             LIMIT events_max
        ), proposed AS (
            SELECT staged_id, key, row_number() OVER () AS rank FROM oldest
            UNION ALL
            SELECT t.staged_id, t.ordering_key, row_number() OVER (PARTITION BY u.unit ORDER BY t.nth, t.turn)
              FROM unnest(ARRAY['scope', 'aggregate']) AS u (unit), outbox_take_turns(u.unit, from_id, skipped_keys, events_max) AS t
        ), keys AS (
            SELECT key, count(*) AS events, min(rank) AS rank
              FROM (SELECT min(key) AS key, min(rank) AS rank FROM proposed GROUP BY staged_id ORDER BY 2, staged_id LIMIT events_max) AS p
             GROUP BY key ORDER BY min(rank) LIMIT keys_max
        )
        SELECT s.staged_id
          FROM keys AS k,
               LATERAL (SELECT row_number() OVER () AS nth, o.staged_id
                          FROM outbox_staged_of_key(k.key, from_id, k.events) AS o) AS s
         ORDER BY k.rank + s.nth, s.staged_id);
END $function$;

-- The first staged events in the order of their aggregate names, from this name on. Internal.
CREATE OR REPLACE FUNCTION outbox_staged_by_name(from_name text, from_id bigint, skipped_keys text[],
    events_max integer)
 RETURNS TABLE(staged_id bigint, aggregate_name text, ordering_key text)
 LANGUAGE sql
 STABLE
AS $function$
    SELECT s.staged_id, s.aggregate_name, s.ordering_key FROM outbox_staged_events AS s
     WHERE s.aggregate_name COLLATE "C" >= $1 AND s.staged_id >= $2
       AND ($3 IS NULL OR s.ordering_key NOT IN (SELECT unnest($3)))
     ORDER BY s.aggregate_name COLLATE "C", s.staged_id LIMIT $4
$function$;

-- The oldest staged events of an ordering key. Internal.
CREATE OR REPLACE FUNCTION outbox_staged_of_key(ordering_key text, from_id bigint, events_max bigint)
 RETURNS TABLE(staged_id bigint)
 LANGUAGE sql
 STABLE
AS $function$
    -- An equality would allow a scan of all keys by id, which is slow for a key whose events are new.
    SELECT s.staged_id FROM outbox_staged_events AS s
     WHERE (s.ordering_key COLLATE "C", s.staged_id) >= ($1, $2) AND s.ordering_key COLLATE "C" <= $1
     ORDER BY s.ordering_key COLLATE "C", s.staged_id LIMIT $3
$function$;

-- Stores new idempotency keys. An event with a known key gets the id that first used it. Internal.
CREATE OR REPLACE FUNCTION outbox_store_idempotency_keys(idempotency_keys text[], event_types text[],
    aggregate_ids text[], aggregate_names text[], INOUT ids uuid[], OUT is_known boolean[])
 RETURNS record
 LANGUAGE plpgsql
AS $function$
DECLARE
    fingerprints bigint[] := ARRAY(SELECT outbox_fingerprint(event_types[i], aggregate_ids[i], aggregate_names[i])
                                     FROM generate_subscripts(ids, 1) AS i);
    stored record;
BEGIN
    WITH first_use AS (
        INSERT INTO outbox_idempotency_keys AS keys (idempotency_key, event_id, fingerprint)
        SELECT DISTINCT ON (k) k, ids[i], fingerprints[i] FROM unnest(idempotency_keys) WITH ORDINALITY AS u (k, i)
         WHERE k IS NOT NULL ORDER BY k, i
        ON CONFLICT (idempotency_key) DO NOTHING
        RETURNING keys.idempotency_key, keys.event_id
    )
    SELECT array_agg(idempotency_keys[i] IS NOT NULL AND f.event_id IS DISTINCT FROM ids[i] ORDER BY i) INTO is_known
      FROM generate_subscripts(ids, 1) AS i LEFT JOIN first_use AS f ON f.idempotency_key = idempotency_keys[i];
    FOR i IN 1..cardinality(ids) LOOP
        CONTINUE WHEN NOT is_known[i];
        -- A statement of its own: it sees what a concurrent first use has committed.
        SELECT k.event_id, k.fingerprint INTO stored FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = idempotency_keys[i];
        ids[i] := stored.event_id;
        IF stored.fingerprint <> fingerprints[i] THEN
            PERFORM outbox_warn_of_reused_key(idempotency_keys[i], ids[i], event_types[i], aggregate_ids[i]);
        END IF;
    END LOOP;
END $function$;

-- Internal. Identifies a subject in a repository or lane. Its name can be too long for an index, and a purge would have
-- to erase it.
CREATE OR REPLACE FUNCTION outbox_subject_hash(scope text, subject text)
 RETURNS bytea
 LANGUAGE sql
 STABLE
AS $function$
    SELECT sha256(convert_to(length(scope) || ' ' || scope || subject, getdatabaseencoding()))
$function$;

-- The endpoints that get a delivery of a new event, and whether each needs a router. Omits disabled ones.
CREATE OR REPLACE FUNCTION outbox_subscribed_endpoints(event_type text, aggregate_id text, aggregate_name text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean)
 LANGUAGE sql
 STABLE
AS $function$
    SELECT s.endpoint_id, s.format, s.ordered, s.routed FROM outbox_selecting_endpoints($1, $2, $3) AS s
     WHERE (SELECT true FROM endpoints AS d WHERE d.endpoint_id = s.endpoint_id AND d.disabled_at IS NOT NULL) IS NULL
$function$;

-- Whether an endpoint's event types include this one. push and the ref events of the forge formats are aliases of
-- RepositoryPushed. NAME selects surehook.relay.FORMAT.NAME, in that format only. surehook.alert also selects
-- surehook.endpoint.* events in the native format, surehook.alert.follow_up in the slack format, and
-- surehook.alert.update in the slack and pagerduty formats. No glob selects surehook.* events, and only * selects
-- RepositoryPushed.
CREATE OR REPLACE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN starts_with($3, 'surehook.relay.') THEN (split_part($3, '.', 3) = $2 AND split_part($3, '.', 4) = ANY ($1)) IS TRUE
                WHEN $3 = ANY ($1) THEN true
                WHEN $3 = 'surehook.alert.follow_up' THEN ($2 = 'slack' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN $3 = 'surehook.alert.update' THEN ($2 IN ('slack', 'pagerduty') AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN starts_with($3, 'surehook.') THEN (starts_with($3, 'surehook.endpoint.') AND $2 = 'native' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN '*' = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN array_to_string($1, '') ~ '[*?[{]' AND outbox_matches_type_glob($1, $3)
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$function$;

-- Staged events of the scopes or aggregates whose turn it is. Advances outbox_fan_out_turn. Internal.
CREATE OR REPLACE FUNCTION outbox_take_turns(unit text, from_id bigint, skipped_keys text[], events_max integer)
 RETURNS TABLE(turn bigint, nth bigint, staged_id bigint, ordering_key text)
 LANGUAGE plpgsql
 SET enable_sort TO 'off'
AS $function$
#variable_conflict use_variable
DECLARE
    turns_max CONSTANT integer := 10;
    -- Each turn can then take several times as many, which leaves enough for its last scope or aggregate.
    events_per_turn CONSTANT integer := greatest(events_max / turns_max / 4, 2);
    name text := coalesce((SELECT t.next_name FROM outbox_fan_out_turn AS t WHERE t.unit = unit), '');
    bounds text[] := ARRAY[name];
    listed_starts text[];
    taken_max integer;
BEGIN
    IF unit = 'scope' THEN
        listed_starts := ARRAY(SELECT coalesce(s.scope ->> 'prefix', s.scope ->> 'aggregate_id')
                                 FROM endpoints AS e, jsonb_array_elements(e.scopes) AS s (scope)
                                WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = '');
    END IF;
    WHILE name IS NOT NULL AND cardinality(bounds) <= turns_max LOOP
        name := (SELECT s.aggregate_name FROM outbox_staged_by_name(name, from_id, skipped_keys, events_per_turn) AS s
                 OFFSET events_per_turn - 1);
        IF unit = 'scope' THEN
            name := least((SELECT min(start COLLATE "C") FROM unnest(listed_starts) AS start WHERE start COLLATE "C" > name),
                          (SELECT min(e.start)
                             FROM (SELECT coalesce(aggregate_id, left(aggregate_group, 500) || '/') COLLATE "C"
                                     FROM endpoints WHERE state <> 'removed') AS e (start)
                            WHERE e.start > name));
        ELSE
            name := name || chr(1);
        END IF;
        -- NULL ends the round.
        bounds := bounds || name;
    END LOOP;
    INSERT INTO outbox_fan_out_turn AS t VALUES (unit, coalesce(name, ''))
        ON CONFLICT ON CONSTRAINT outbox_fan_out_turn_pkey DO UPDATE SET next_name = excluded.next_name;
    -- If everything has the same turn, there is no second backlog that needs an equal share.
    taken_max := CASE WHEN cardinality(bounds) = 2 THEN events_per_turn * 4 ELSE events_max / cardinality(bounds) + 1 END;
    RETURN QUERY
    SELECT t.i::bigint, s.nth, s.staged_id, s.ordering_key
      FROM generate_series(1, cardinality(bounds) - 1) AS t (i),
           LATERAL (SELECT row_number() OVER () AS nth, n.*
                      FROM outbox_staged_by_name(bounds[t.i], from_id, skipped_keys, taken_max) AS n) AS s
     WHERE (s.aggregate_name COLLATE "C" < bounds[t.i + 1]) IS NOT FALSE;
END $function$;

-- Applies the latest results of endpoints, and publishes their transitions. Returns whether any is failing. Internal:
-- workers call it.
CREATE OR REPLACE FUNCTION outbox_track_failures(ids uuid[], succeeded_at timestamp with time zone[],
    started_at timestamp with time zone[], failed_at timestamp with time zone[], causes text[], is_widespread boolean)
 RETURNS boolean
 LANGUAGE plpgsql
 SET jit TO 'off'
AS $function$
DECLARE
    uptime double precision;
BEGIN
    -- A worker's role may lack privileges on the new tables, and needs none until an endpoint uses them.
    IF cardinality(ids) = 0 AND NOT EXISTS (SELECT FROM endpoints WHERE owner IS NOT NULL OR disable_after_s IS NOT NULL) THEN
        RETURN false;
    END IF;
    -- The recorder omits the successes within a second of the last one that it has stored.
    UPDATE endpoint_successes AS s SET last_success_at = least(later.at, clock_timestamp())
      FROM (SELECT x.endpoint_id, u.at FROM unnest(ids, succeeded_at) AS u (id, at)
             CROSS JOIN LATERAL (SELECT endpoint_id FROM endpoint_successes WHERE endpoint_id = u.id AND last_success_at < u.at
                                    FOR UPDATE SKIP LOCKED) AS x) AS later
     WHERE s.endpoint_id = later.endpoint_id;
    IF num_nonnulls(VARIADIC causes) = 0 AND NOT EXISTS (SELECT FROM endpoint_failures) THEN
        RETURN false;
    END IF;

    -- This row's lock lets one worker at a time decide the transitions. Workers call at least every 5 seconds, so a gap of
    -- 15 is an outage.
    INSERT INTO outbox_uptime AS u (uptime_s, checked_at) VALUES (0, clock_timestamp())
        ON CONFLICT (is_only_row) DO UPDATE
       SET checked_at = greatest(excluded.checked_at, least(u.checked_at, clock_timestamp())),
           uptime_s = u.uptime_s + CASE WHEN excluded.checked_at - u.checked_at BETWEEN '0' AND '15 seconds'
                                        THEN extract(epoch FROM excluded.checked_at - u.checked_at) ELSE 0 END
    RETURNING u.uptime_s INTO uptime;
    -- A success can precede a failure, and then ends the earlier run of failures first.
    PERFORM outbox_settle_failures(uptime);
    PERFORM outbox_count_failure(u.id, u.started, least(u.failed, clock_timestamp()), u.cause, uptime, is_widespread)
       FROM unnest(ids, started_at, failed_at, causes) AS u (id, started, failed, cause) WHERE u.cause IS NOT NULL;
    RETURN EXISTS (SELECT FROM endpoint_failures);
END $function$;

-- For each event type or glob, > and the text that its matches start with, or < and the text that they end with if that
-- is longer. Internal.
CREATE OR REPLACE FUNCTION outbox_type_keys(event_types text[])
 RETURNS text[]
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    SELECT array_agg(CASE WHEN length(ending) > length(beginning) THEN '<' || right(ending, 64) ELSE '>' || left(beginning, 64) END)
      FROM unnest(coalesce($1, '{*}')) AS type,
           split_part(translate(type, '?[{', '***'), '*', 1) AS beginning,
           split_part(translate(type, '?[]{}', '*****'), '*', -1) AS ending
$function$;

-- The endpoints with the scope * whose event types may include this one, each once. Internal.
CREATE OR REPLACE FUNCTION outbox_unscoped_endpoints(event_type text)
 RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'on'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
    keys text[] := ARRAY['>'];
BEGIN
    FOR n IN 1..least(coalesce(length($1), 0), 64) LOOP
        keys := keys || ARRAY['>' || left($1, n), '<' || right($1, n)];
    END LOOP;
    -- The other names that outbox_subscribes_to accepts.
    IF $1 = 'RepositoryPushed' THEN
        keys := keys || '{>push,>tag_push,>create,>delete}'::text[];
    ELSIF starts_with($1, 'surehook.relay.') THEN
        keys := keys || ('>' || left(split_part($1, '.', 4), 64));
    ELSIF starts_with($1, 'surehook.endpoint.') OR $1 = 'surehook.alert.follow_up' THEN
        keys := keys || '>surehook.alert'::text;
    END IF;
    -- Without OFFSET, the planner could read all endpoints through an index of their scopes.
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routed, e.event_types
      FROM (SELECT endpoint_id, format, ordered, routing IS NOT NULL AS routed, event_types, state FROM endpoints
             WHERE aggregate_id IS NULL AND aggregate_group IS NULL AND outbox_type_keys(event_types) COLLATE "C" && keys
            OFFSET 0) AS e
     WHERE e.state <> 'removed';
END $function$;

-- Generates a version 7 UUID: Unix time in milliseconds and 74 random bits.
CREATE OR REPLACE FUNCTION outbox_uuid_v7()
 RETURNS uuid
 LANGUAGE sql
 PARALLEL SAFE
AS $function$
    SELECT encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid()) PLACING
                                          substr(int8send((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 3) FROM 1), 52, 1), 53, 1), 'hex')::uuid
$function$;

-- Converts 16 bytes to a version 8 UUID.
CREATE OR REPLACE FUNCTION outbox_uuid_v8(h bytea)
 RETURNS uuid
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE STRICT
AS $function$
    SELECT encode(set_byte(set_byte(h, 6, (get_byte(h, 6) & 15) | 128), 8, (get_byte(h, 8) & 63) | 128), 'hex')::uuid
$function$;

-- Waits for the row lock of one of these lanes. Returns NULLs after a timeout. Internal.
CREATE OR REPLACE FUNCTION outbox_wait_for_lane(lane_ids bigint[], OUT lane_id bigint, OUT endpoint_id uuid)
 RETURNS record
 LANGUAGE plpgsql
 SET lock_timeout TO '500ms'
AS $function$
DECLARE
    chosen bigint;
BEGIN
    SELECT c.id INTO chosen
      FROM (SELECT DISTINCT ON (l.locker) u.id FROM unnest(lane_ids) AS u (id)
             CROSS JOIN LATERAL (SELECT x.xmax::text AS locker FROM outbox_lanes AS x WHERE x.lane_id = u.id ORDER BY x.turn DESC LIMIT 1) AS l
             ORDER BY l.locker, random()) AS c
     ORDER BY random() LIMIT 1;
    SELECT x.lane_id, x.endpoint_id INTO lane_id, endpoint_id FROM outbox_lanes AS x WHERE x.lane_id = chosen ORDER BY x.turn DESC LIMIT 1 FOR UPDATE;
EXCEPTION WHEN lock_not_available THEN
    RETURN;
END $function$;

-- Warns that an event was dropped for the idempotency key of another. Internal.
CREATE OR REPLACE FUNCTION outbox_warn_of_reused_key(idempotency_key text, first_id uuid, event_type text,
    aggregate_id text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
BEGIN
    RAISE WARNING 'idempotency key "%" belongs to a different event, so the % event of % was not published', idempotency_key, event_type, aggregate_id
        USING DETAIL = format('The key was first used by event %s, which has another type or aggregate.', first_id),
              HINT = 'Idempotency keys are global. Include the customer and everything else that identifies the event.';
END $function$;

-- Rejects an alert, or a push to one of surehook's repositories, from a role that may only publish.
CREATE OR REPLACE FUNCTION surehook_check_producer()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    PERFORM surehook_reject_forged_event(NEW.event_type, NEW.aggregate_id, NEW.aggregate_name, NEW.ordering_key, NEW.payload);
    RETURN NULL;
END $function$;

-- Internal. Rejects an alert, or a push to one of surehook's repositories, from a role that may only publish.
CREATE OR REPLACE FUNCTION surehook_reject_forged_event(event_type text, aggregate_id text, aggregate_name text,
    ordering_key text, payload bytea)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
DECLARE
    -- In the producer functions, current_user is their owner.
    caller text := coalesce(nullif(current_setting('role'), 'none'), session_user);
    body jsonb;
    mentioned uuid[];
BEGIN
    -- Such a role can already redirect or silence any webhook.
    IF has_table_privilege(caller, 'endpoints', 'UPDATE') THEN
        RETURN;
    END IF;
    IF starts_with(event_type, 'surehook.') OR starts_with(aggregate_id, 'surehook.alerts/')
       OR starts_with(ordering_key, 'surehook.alerts/') THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I cannot publish this event: types that begin with "surehook." and keys that begin with "surehook.alerts/" are reserved', caller),
            HINT = 'Use a type and keys of your own, such as order.paid.';
    END IF;

    -- Only a role that writes the outbox's tables directly can lack this privilege, and it can create any delivery.
    IF NOT has_table_privilege('surehook_migrations', 'SELECT') THEN
        RETURN;
    END IF;
    -- An application can record pushes to repositories of its own, and can have its own table of that name.
    IF NOT EXISTS (SELECT FROM surehook_migrations WHERE component = 'repositories') THEN
        RETURN;
    END IF;
    IF has_table_privilege(caller, 'repository_refs', 'INSERT') OR NOT has_table_privilege('repositories', 'SELECT') THEN
        RETURN;
    END IF;
    -- Receivers may accept JSON that PostgreSQL rejects, and other spellings of an id.
    BEGIN
        body := convert_from(payload, 'UTF8')::jsonb;
    EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        body := NULL;
    END;
    mentioned := ARRAY(SELECT id[1]::uuid FROM regexp_matches(
        replace(lower(concat_ws(' ', aggregate_id, ordering_key, coalesce(body::text, encode(payload, 'escape')))), '-', ''),
        '\m[0-9a-f]{32}\M', 'g') AS id);
    IF EXISTS (SELECT FROM repositories AS r
                WHERE r.repository_id = ANY (mentioned) OR r.name IN (aggregate_name, body #>> '{repository,name}')
                   OR body IS NULL AND position('\x5c75'::bytea IN payload) > 0) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I cannot publish this event: only surehook records pushes to its repositories', caller),
            HINT = 'Push with git, or use an event type of your own.';
    END IF;
END $function$;

-- =====================================================================================================================
-- Component: repositories
-- =====================================================================================================================
-- Migrations, in application order:
--   1. crates/surehook-store/migrations/20261202_repositories.sql
--   2. crates/surehook-store/migrations/20261202_alerts.sql
--   3. crates/surehook-store/migrations/20261222_alerts_muted.sql
--   4. crates/surehook-store/migrations/20261222_pushes.sql
--   5. crates/surehook-store/migrations/20261225_repository_settings.sql
--   6. crates/surehook-store/migrations/20261226_repository_comments.sql
--   7. crates/surehook-store/migrations/20261226_watches.sql
--   8. crates/surehook-store/migrations/20261226_audit_log.sql
--   9. crates/surehook-store/migrations/20261226_remotes.sql
--  10. crates/surehook-store/migrations/20261226_dashboard_sessions.sql
--  11. crates/surehook-store/migrations/20261226_access.sql
--  12. crates/surehook-store/migrations/20261227_remote_holds.sql
--  13. crates/surehook-store/migrations/20261228_inherited_grants.sql
--  14. crates/surehook-store/migrations/20261229_problem_kinds.sql
--  15. crates/surehook-store/migrations/20261229_storage_leases.sql
--  16. crates/surehook-store/migrations/20261229_commit_statuses.sql
--  17. crates/surehook-store/migrations/20261229_retired_paths.sql
--  18. crates/surehook-store/migrations/20261229_remote_problems.sql
--  19. crates/surehook-store/migrations/20261229_push_evidence.sql
--  20. crates/surehook-store/migrations/20261229_storage_retirement.sql
--  21. crates/surehook-store/migrations/20261230_former_repositories.sql
--  22. crates/surehook-store/migrations/20261230_forge_statuses.sql
--  23. crates/surehook-store/migrations/20261230_forges.sql
--  24. crates/surehook-store/migrations/20261230_relay.sql
--  25. crates/surehook-store/migrations/20261230_departures.sql
--  26. crates/surehook-store/migrations/20261231_forge_comparisons.sql
--  27. crates/surehook-store/migrations/20261231_build_facts.sql
--  28. crates/surehook-store/migrations/20261231_build_alerts.sql
--  29. crates/surehook-store/migrations/20261231_reason_codes.sql
--  30. crates/surehook-store/migrations/20261231_self_checks.sql
--  31. crates/surehook-store/migrations/20261231_unselected_hooks.sql
--  32. crates/surehook-store/migrations/20261231_installation.sql
--  33. crates/surehook-store/migrations/20261231_alert_checks.sql
--  34. crates/surehook-store/migrations/20261231_manifests.sql
--  35. crates/surehook-store/migrations/20261231_request_budgets.sql
--  36. crates/surehook-store/migrations/20261231_forge_identities.sql
--  37. crates/surehook-store/migrations/20261231_poll_notifications.sql
--  38. crates/surehook-store/migrations/20270101_retained_clone_urls.sql
--  39. crates/surehook-store/migrations/20270101_status_read_requests.sql
--  40. crates/surehook-store/migrations/20270102_error_causes.sql
--  41. crates/surehook-store/migrations/20270102_alert_pages.sql
--  42. crates/surehook-store/migrations/20270102_outcome_checks.sql
--  43. crates/surehook-store/migrations/20270102_build_queues.sql
--  44. crates/surehook-store/migrations/20270102_build_filters.sql
--  45. crates/surehook-store/migrations/20270103_owner_tokens.sql
--  46. crates/surehook-store/migrations/20270103_manifest_references.sql
--  47. crates/surehook-store/migrations/20270103_github_apps.sql
--  48. crates/surehook-store/migrations/20270103_pull_reads.sql
--  49. crates/surehook-store/migrations/20270103_site_headers.sql
--  50. crates/surehook-store/migrations/m0116_alert_upgrades.sql
--  51. crates/surehook-store/migrations/m0117_forge_reports.sql
--  52. crates/surehook-store/migrations/m0118_app_setup.sql
--  53. crates/surehook-store/migrations/m0120_build_rescues.sql
--  54. crates/surehook-store/migrations/m0123_owner_erasure.sql
--  55. crates/surehook-store/migrations/m0130_outdated_reports.sql
--  56. crates/surehook-store/migrations/m0131_forge_bodies.sql
--  57. crates/surehook-store/migrations/m0132_build_precedents.sql
--  58. crates/surehook-store/migrations/m0133_forge_selection.sql
--  59. crates/surehook-store/migrations/m0134_push_lists.sql
--  60. crates/surehook-store/migrations/m0137_waiting_pushes.sql
--  61. crates/surehook-store/migrations/m0138_process_starts.sql
--  62. crates/surehook-store/migrations/m0143_seen_heads.sql
--  63. crates/surehook-store/migrations/m0144_plain_exclusions.sql
--  64. crates/surehook-store/migrations/m0149_result_filters.sql
--  65. crates/surehook-store/migrations/m0151_build_rules.sql
--  66. crates/surehook-store/migrations/m0153_pause_ids.sql
--  67. crates/surehook-store/migrations/m0156_queue_pages.sql
--  68. crates/surehook-store/migrations/m0164_build_excuses.sql
--  69. crates/surehook-store/migrations/m0170_listed_facts.sql
--  70. crates/surehook-store/migrations/m0173_page_deliveries.sql
--  71. crates/surehook-store/migrations/m0180_run_facts.sql
--  72. crates/surehook-store/migrations/m0181_build_records.sql
--  73. crates/surehook-store/migrations/m0182_build_counts.sql
--  74. crates/surehook-store/migrations/m0183_alert_facts.sql
--  75. crates/surehook-store/migrations/m0189_fork_pipelines.sql
--  76. crates/surehook-store/migrations/m0190_release_precedents.sql
--  77. crates/surehook-store/migrations/m0191_other_services.sql
--  78. crates/surehook-store/migrations/m0194_unbuilt_heads.sql
--  79. crates/surehook-store/migrations/m0195_workflow_triggers.sql
--  80. crates/surehook-store/migrations/m0196_published_releases.sql

-- Shows when no process was checking for alerts. It has at most one row.
CREATE TABLE alert_checks (
    -- Always true.
    singleton boolean NOT NULL DEFAULT true,
    -- When the next check is expected.
    due_at timestamp with time zone NOT NULL,
    -- The end of the time to catch up after the latest outage. NULL if there was none.
    caught_up_at timestamp with time zone,
    -- The input of the trigger that fills alert_monitors. The default is for 0.5.0, which does not know this column.
    release text NOT NULL DEFAULT '0.5.0'::text,
    CONSTRAINT alert_checks_pkey PRIMARY KEY (singleton),
    CONSTRAINT alert_checks_singleton_check CHECK (singleton)
);
CREATE TRIGGER alert_checks_record_monitor BEFORE INSERT ON alert_checks FOR EACH ROW
    EXECUTE FUNCTION surehook_record_alert_monitor();

-- The releases that have checked for alerts. Of those that still do, only the oldest decides.
CREATE TABLE alert_monitors (
    -- MAJOR.MINOR.PATCH.
    release text NOT NULL,
    -- The time of a recent check.
    checked_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When its next check is expected.
    due_at timestamp with time zone NOT NULL,
    CONSTRAINT alert_monitors_pkey PRIMARY KEY (release),
    CONSTRAINT alert_monitors_release_check CHECK (release ~ '^[0-9]+[.][0-9]+[.][0-9]+$'::text)
);

-- The outbox and every watchdog count from here, so they give one incident the same key, and the next one another.
CREATE TABLE alert_page_numbers (
    -- The kind of alert.
    kind text NOT NULL,
    -- Its subject.
    subject text NOT NULL,
    -- The highest number of a page in alert_pages, or of one that a watchdog has resolved.
    number integer NOT NULL,
    -- When it was last raised.
    used_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT alert_page_numbers_pkey PRIMARY KEY (kind, subject),
    CONSTRAINT alert_page_numbers_number_check CHECK (number > 0)
);

-- The incidents that were enqueued for the alert endpoints, each in the transaction of its event.
CREATE TABLE alert_pages (
    -- Sent as alert_id. The first page of an alert has the id of that alert.
    page_id uuid NOT NULL,
    -- The alert that its text comes from.
    alert_id uuid NOT NULL,
    -- The kind of that alert.
    kind text NOT NULL,
    -- The subject of that alert.
    subject text NOT NULL,
    -- Counts the pages of the kind and subject.
    number integer NOT NULL,
    -- The key of its trigger and its resolve.
    dedup_key text NOT NULL,
    -- The name of the subject, or empty.
    name text NOT NULL,
    -- The text that was sent.
    details text NOT NULL,
    -- The code of the cause.
    cause text NOT NULL,
    -- The host, volume or subject that its members have in common.
    scope text NOT NULL,
    -- The names of the members that were sent.
    members text[] NOT NULL,
    -- The names of the subjects that were sent.
    subjects text[] NOT NULL,
    -- The members that keep it open, each with its problem and cause.
    named jsonb NOT NULL,
    -- When the first of its members failed.
    failed_at timestamp with time zone NOT NULL,
    -- When its trigger was enqueued.
    opened_at timestamp with time zone NOT NULL,
    -- When its resolve was enqueued. NULL while it is open.
    resolved_at timestamp with time zone,
    -- The delivery that its first steps name, if any.
    delivery_id uuid,
    -- The builds that its message and its follow-ups have named, each as it was last reported.
    builds jsonb NOT NULL DEFAULT '{}'::jsonb,
    CONSTRAINT alert_pages_pkey PRIMARY KEY (page_id),
    CONSTRAINT alert_pages_alert_id_fkey FOREIGN KEY (alert_id) REFERENCES alerts(alert_id) ON DELETE CASCADE,
    CONSTRAINT alert_pages_builds_check CHECK (jsonb_typeof(builds) = 'object'::text),
    CONSTRAINT alert_pages_check CHECK (resolved_at >= opened_at),
    CONSTRAINT alert_pages_named_check CHECK (jsonb_typeof(named) = 'array'::text),
    CONSTRAINT alert_pages_number_check CHECK (number > 0)
);
CREATE INDEX alert_pages_by_end ON alert_pages (COALESCE(resolved_at, 'infinity'::timestamp with time zone));
CREATE INDEX alert_pages_of_alert ON alert_pages (alert_id);

-- Conditions that need an operator's attention. Resolved alerts are kept as history.
CREATE TABLE alerts (
    -- The id of this occurrence.
    alert_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The type of problem. A subject has at most one open alert of each kind.
    kind text NOT NULL,
    -- The id of the storage, repository, endpoint or worker that it is about.
    subject text NOT NULL,
    -- The latest description of the problem.
    details text NOT NULL,
    -- When the problem was first detected.
    opened_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When the alert was resolved. NULL while it is open.
    resolved_at timestamp with time zone,
    -- The last state that a release before 0.5.0 has sent. muted: alert_pages has the state.
    told text DEFAULT 'muted'::text,
    -- The subject's name, or empty if it has none.
    name text NOT NULL DEFAULT ''::text,
    -- When the problem was last detected.
    seen_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The health check that opened the alert and will resolve it. NULL if no health check opened it.
    source text,
    -- The code of the cause, or unspecified. NULL if neither the cause nor the members are known, as in releases before
    -- 0.5.0.
    cause text,
    -- The repositories or endpoints that it affects. If this is empty, the subject is the only member.
    members jsonb NOT NULL DEFAULT '[]'::jsonb,
    -- The problem is ending or uncertain. It sends no page, and keeps its pages open.
    is_tentative boolean NOT NULL DEFAULT false,
    -- A release up to 0.4.0 opened it, so retention does not delete it.
    is_permanent boolean NOT NULL DEFAULT false,
    -- What is wrong and where, in one line. If it is NULL, the title follows from the kind and the name.
    title text,
    CONSTRAINT alerts_pkey PRIMARY KEY (alert_id),
    CONSTRAINT alerts_check CHECK (resolved_at >= opened_at),
    CONSTRAINT alerts_kind_check CHECK (kind ~ '^[a-z][a-z_]*$'::text),
    CONSTRAINT alerts_members_check CHECK (jsonb_typeof(members) = 'array'::text),
    CONSTRAINT alerts_subject_check CHECK (subject <> ''::text),
    CONSTRAINT alerts_told_check CHECK (told = ANY (ARRAY['open'::text, 'resolved'::text, 'muted'::text]))
);
CREATE INDEX alerts_resolved ON alerts (resolved_at) WHERE resolved_at IS NOT NULL;
CREATE INDEX alerts_untold ON alerts (opened_at) WHERE told IS NULL OR told = 'open'::text AND resolved_at IS NOT NULL;
CREATE UNIQUE INDEX alerts_open_key ON alerts (kind, subject) WHERE resolved_at IS NULL;

-- Administrative actions. Each new entry deletes some expired ones.
CREATE TABLE audit_log (
    -- Random.
    audit_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- When the action started.
    occurred_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- The note of the token, or USER@HOST for a local command.
    actor text NOT NULL,
    -- The token that authorized the action, if any.
    token_id uuid,
    -- cli, api, dashboard or server.
    channel text NOT NULL,
    -- NOUN.VERB, such as endpoint.pause.
    action text NOT NULL,
    -- The name or id of the affected record.
    target text NOT NULL,
    -- The options of the action, without secrets.
    details jsonb NOT NULL,
    -- Remains started if the process stopped before it could record the result.
    outcome text NOT NULL DEFAULT 'started'::text,
    CONSTRAINT audit_log_pkey PRIMARY KEY (audit_id),
    CONSTRAINT audit_log_outcome_check CHECK (outcome = ANY (ARRAY['started'::text, 'succeeded'::text,
        'failed'::text]))
);
CREATE INDEX audit_log_by_owner ON audit_log ("left"(details ->> 'owner'::text, 255)) WHERE details ? 'owner'::text;
CREATE INDEX audit_log_by_target ON audit_log ("left"(target, 255));
CREATE INDEX audit_log_by_time ON audit_log (occurred_at, audit_id);

-- Unused since release 0.5.0.
CREATE TABLE build_alerts (
    -- The alert.
    alert_id uuid NOT NULL,
    -- When the first of its builds became missing.
    missed_at timestamp with time zone NOT NULL,
    -- Unused.
    shared_at timestamp with time zone,
    CONSTRAINT build_alerts_pkey PRIMARY KEY (alert_id),
    CONSTRAINT build_alerts_alert_id_fkey FOREIGN KEY (alert_id) REFERENCES alerts(alert_id) ON DELETE CASCADE
);

-- The progress of each server's deadline check. Empty while no endpoint has expect_status.
CREATE TABLE build_checks (
    -- The server's storage. It checks the builds of the repositories there.
    storage_id uuid NOT NULL,
    -- Attempts before this position have been read. Opaque.
    feed_cursor text NOT NULL,
    -- The endpoints that already had expect_status at that position.
    endpoint_ids uuid[] NOT NULL,
    -- The last time at which the server was known to accept statuses.
    alive_at timestamp with time zone NOT NULL,
    -- The start of the last check that read all attempts and examined all builds.
    checked_at timestamp with time zone NOT NULL,
    CONSTRAINT build_checks_pkey PRIMARY KEY (storage_id),
    CONSTRAINT build_checks_storage_id_fkey FOREIGN KEY (storage_id) REFERENCES storages(storage_id) ON DELETE CASCADE
);

-- Why surehook dismissed a build. One that an operator dismissed has no row.
CREATE TABLE build_endings (
    -- The push or pull request event.
    event_id uuid NOT NULL,
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope,
    -- skip_requested, filtered, declined (by the CI server) or built_in_fork. For an unconfirmed build: no_precedent,
    -- unknown_precedent, usually_unbuilt, excluded_by_paths (of the workflows), conflict, may_hide_push,
    -- awaits_approval, awaits_other_service or doubtful_build.
    reason text NOT NULL,
    CONSTRAINT build_endings_pkey PRIMARY KEY (event_id, endpoint_id),
    CONSTRAINT build_endings_event_id_endpoint_id_fkey FOREIGN KEY (event_id, endpoint_id)
        REFERENCES expected_builds(event_id, endpoint_id) ON DELETE CASCADE,
    CONSTRAINT build_endings_reason_check CHECK (reason = ANY (ARRAY['ref_deleted'::text, 'closed'::text,
        'draft'::text, 'unfollowed'::text, 'excluded'::text, 'no_new_commits'::text, 'out_of_scope'::text,
        'skip_requested'::text, 'filtered'::text, 'declined'::text, 'no_precedent'::text, 'unknown_precedent'::text,
        'usually_unbuilt'::text, 'may_hide_push'::text, 'awaits_approval'::text, 'doubtful_build'::text,
        'built_in_fork'::text, 'awaits_other_service'::text, 'excluded_by_paths'::text, 'conflict'::text]))
);

-- Internal. The keys of the updates whose builds have never started, and those that alone have started builds. They
-- outlast the events and the builds.
CREATE TABLE build_excuses (
    -- The endpoint, which expects only usual builds.
    endpoint_id uuid NOT NULL,
    -- The repository.
    repository_id uuid NOT NULL,
    -- As in build_precedents.
    kind text NOT NULL,
    -- As in build_precedents.
    family text NOT NULL,
    -- The committer's name. For a pull request, its author if that is a bot, and otherwise empty.
    person text NOT NULL,
    -- A top-level file, or a top-level directory with a file extension. Empty for a tag or an empty commit.
    area text NOT NULL,
    -- The counted misses. With 2, the key needs no build, unless it has 3 lone builds.
    misses smallint NOT NULL,
    -- Whether a further miss waits for the next build of the same kind and family.
    has_uncounted_miss boolean NOT NULL,
    -- The time of the update or dismissal that last changed the row.
    pushed_at timestamp with time zone NOT NULL,
    -- The builds of updates that changed nothing else, up to 3. They are counted under an empty person unless that is a
    -- bot, and also under the directory, as in src/. A missed key has the count that applied to it.
    lone_builds smallint NOT NULL DEFAULT 0,
    CONSTRAINT build_excuses_pkey PRIMARY KEY (endpoint_id, repository_id, kind, family, person, area),
    CONSTRAINT build_excuses_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT build_excuses_lone_builds_check CHECK (lone_builds >= 0),
    CONSTRAINT build_excuses_misses_check CHECK (misses >= 0)
);

-- Internal. The classes of updates that a repository's CI servers have built. They outlast the statuses, so that a
-- broken CI server keeps them.
CREATE TABLE build_precedents (
    -- The repository.
    repository_id uuid NOT NULL,
    -- ordinary_branch, default_branch, special_branch, tag, pull_request, branch_with_pull_request (one build for
    -- both), release or late_release (a tag whose release was built within its deadline, or after it) or documentation.
    -- Before 0.9.0, the default branch was stored as a special one.
    kind text NOT NULL,
    -- The name of the default branch, or the start of the name of a special branch or a tag. For documentation, the
    -- kind of its ref, a space, and that family. Otherwise empty.
    family text NOT NULL,
    -- A context of such a build, in lowercase.
    context text NOT NULL,
    CONSTRAINT build_precedents_pkey PRIMARY KEY (repository_id, kind, family, context),
    CONSTRAINT build_precedents_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT build_precedents_kind_check CHECK (kind = ANY (ARRAY['ordinary_branch'::text, 'default_branch'::text,
        'special_branch'::text, 'tag'::text, 'pull_request'::text, 'branch_with_pull_request'::text,
        'documentation'::text, 'release'::text, 'late_release'::text]))
);

-- Internal. What has built the latest updates of a repository. It outlasts the events, the builds and their statuses.
CREATE TABLE build_records (
    -- The endpoint, which expects only usual builds.
    endpoint_id uuid NOT NULL,
    -- The repository.
    repository_id uuid NOT NULL,
    -- The workflows of the latest updates of each class, and what follows from them.
    record jsonb NOT NULL,
    -- The record without its updates, for readers that need only what follows from them.
    summary jsonb NOT NULL,
    -- Whether the record has a stopped workflow.
    has_stopped_workflow boolean NOT NULL,
    CONSTRAINT build_records_pkey PRIMARY KEY (endpoint_id, repository_id),
    CONSTRAINT build_records_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT build_records_record_check CHECK (jsonb_typeof(record) = 'object'::text),
    CONSTRAINT build_records_summary_check CHECK (jsonb_typeof(summary) = 'object'::text)
);
CREATE INDEX build_records_stopped ON build_records (endpoint_id) WHERE has_stopped_workflow;

-- What CI servers reported about commits. Rows never change; the newest of a context applies.
CREATE TABLE commit_statuses (
    -- Orders the statuses.
    status_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- The repository.
    repository_id uuid NOT NULL,
    -- The commit. It need not exist in the repository.
    sha text COLLATE "C" NOT NULL,
    -- pending, success, failure or error.
    state text NOT NULL,
    -- Names the build. Compared without regard to case.
    context text NOT NULL,
    -- Plain text for people.
    description text,
    -- The page of the build, as reported. It can have any scheme.
    target_url text,
    -- The name of the token that reported it.
    creator text NOT NULL,
    -- When it was reported.
    created_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- Identifies a status or check run that was read from a forge, so that it is stored once.
    forge_key text,
    -- Whether the forge says that the job did not run. Its state is then success.
    is_skipped boolean NOT NULL DEFAULT false,
    CONSTRAINT commit_statuses_pkey PRIMARY KEY (status_id),
    CONSTRAINT commit_statuses_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT commit_statuses_context_check CHECK (context <> ''::text),
    CONSTRAINT commit_statuses_sha_check CHECK (sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'::text),
    CONSTRAINT commit_statuses_state_check CHECK (state = ANY (ARRAY['pending'::text, 'success'::text, 'failure'::text,
        'error'::text]))
);
CREATE INDEX commit_statuses_by_commit ON commit_statuses (repository_id, sha, status_id);
CREATE INDEX commit_statuses_by_repository ON commit_statuses (repository_id, created_at);
CREATE INDEX commit_statuses_by_time ON commit_statuses (created_at);
CREATE TRIGGER check_sequence BEFORE INSERT ON commit_statuses FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_check_sequence('commit_statuses_status_id_seq', 'status_id');
CREATE TRIGGER commit_statuses_mark_builds AFTER INSERT ON commit_statuses FOR EACH ROW
    WHEN (new.state = ANY (ARRAY['failure'::text, 'error'::text])) EXECUTE FUNCTION surehook_mark_builds_of_failure();

-- Unused one-time sign-in links.
CREATE TABLE dashboard_links (
    -- SHA-256 of the code in the link.
    code_hash bytea NOT NULL,
    -- When the link stops working. A later link deletes the row.
    expires_at timestamp with time zone NOT NULL,
    CONSTRAINT dashboard_links_pkey PRIMARY KEY (code_hash),
    CONSTRAINT dashboard_links_code_hash_check CHECK (length(code_hash) = 32)
);

-- Browsers that are signed in to the dashboard.
CREATE TABLE dashboard_sessions (
    -- SHA-256 of the cookie's value.
    secret_hash bytea NOT NULL,
    -- The token whose permissions apply. NULL: an administrator who used a sign-in link.
    token_id uuid,
    -- The result of the last action, then its warnings. The next page shows and clears them.
    notices text[] NOT NULL DEFAULT '{}'::text[],
    -- When the session ends. A later sign-in deletes the row.
    expires_at timestamp with time zone NOT NULL,
    CONSTRAINT dashboard_sessions_pkey PRIMARY KEY (secret_hash),
    CONSTRAINT dashboard_sessions_token_id_fkey FOREIGN KEY (token_id) REFERENCES tokens(token_id) ON DELETE CASCADE,
    CONSTRAINT dashboard_sessions_secret_hash_check CHECK (length(secret_hash) = 32)
);
CREATE INDEX dashboard_sessions_expiry ON dashboard_sessions (expires_at);
CREATE INDEX dashboard_sessions_token ON dashboard_sessions (token_id, expires_at);

-- The pushes and pull requests that were delivered to, or withheld from, endpoints with expect_status.
CREATE TABLE expected_builds (
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- The push.
    event_id uuid NOT NULL,
    -- Its latest delivery while the build was open.
    delivery_id uuid NOT NULL,
    -- The repository.
    repository_id uuid NOT NULL,
    -- The full name of the ref, in UTF-8.
    ref bytea NOT NULL,
    -- The new value of the ref. For an annotated tag, the tag object.
    after_sha text NOT NULL,
    -- The commit that after_sha resolves to.
    commit_sha text COLLATE "C" NOT NULL,
    -- The number of the push in its repository.
    sequence bigint NOT NULL,
    -- When the push was recorded. Earlier statuses do not count.
    pushed_at timestamp with time zone NOT NULL,
    -- When delivery_id succeeded or was withheld.
    delivered_at timestamp with time zone NOT NULL,
    -- expected, running, finished (with any result), missing or dismissed.
    state text NOT NULL DEFAULT 'expected'::text,
    -- When the first status that covers the push arrived.
    started_at timestamp with time zone,
    -- The start of both deadlines. It moves forward after an interruption, while the build is queued, and when a
    -- finished build runs again.
    counted_from timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- How often the server could not accept statuses while the build was awaited.
    interruptions integer NOT NULL DEFAULT 0,
    -- The commit whose status decided the state. A pending status on it, or on commit_sha, can reopen a finished build.
    decided_by text COLLATE "C",
    -- The statuses that the forge had at this time are stored. The build cannot miss a later deadline.
    forge_read_at timestamp with time zone,
    -- When the last read of the forge ended, with or without success.
    forge_tried_at timestamp with time zone,
    -- Why that read failed: unreachable, rate_limited or rejected. NULL after a success.
    forge_problem text,
    -- The description of that failure. After a success, why the check runs could not be read.
    forge_error text,
    -- Whether its own commit was pending at the last read. Reads then continue, even if a later commit has finished the
    -- build.
    forge_is_running boolean NOT NULL DEFAULT false,
    -- The cause of forge_error while forge_problem is set, such as http_403.
    forge_error_cause text NOT NULL DEFAULT 'unspecified'::text,
    -- The time of the status that decides the state. It postpones the deadlines of the builds that are queued behind
    -- this one.
    progressed_at timestamp with time zone,
    -- Whether surehook has delivered one of its webhooks.
    is_sent boolean NOT NULL DEFAULT true,
    -- When its withheld webhooks were queued because it had not started. NULL again if they were withdrawn.
    rescued_at timestamp with time zone,
    -- Whether it has ever been missing. Releases before 0.6.0 do not set it.
    was_missed boolean NOT NULL DEFAULT false,
    -- When to search for a precedent of its class, if the endpoint expects only usual builds. NULL: done.
    survey_due_at timestamp with time zone DEFAULT now(),
    -- When the statuses of all commits that can speak against its rescue were last read from the forge.
    evidence_read_at timestamp with time zone,
    -- Whether a rescue waits for another such read.
    is_evidence_requested boolean NOT NULL DEFAULT false,
    -- Why it became missing without a rescue: may_be_built, other_commit_built, outdated, newer_tag, may_override_skip,
    -- may_be_from_build, may_be_skipped, unreadable or unfetched.
    rescue_obstacle text,
    -- Whether commit_sha or decided_by has had a failure or an error in any context. It only narrows the search for
    -- failed builds.
    may_have_failed boolean NOT NULL DEFAULT false,
    -- Whether its last survey was postponed only to add it to build_records, and has no precedent left to find.
    awaits_recording boolean NOT NULL DEFAULT false,
    -- The status that decided the state, for messages. It may have expired.
    deciding_status_id bigint,
    -- Whether its pull request could not be merged at the last read after its deadline.
    has_conflict boolean NOT NULL DEFAULT false,
    -- Whether the fork of its pull request has a pipeline with a matching context. It is then dismissed instead of
    -- missing, unless it has started.
    is_built_in_fork boolean NOT NULL DEFAULT false,
    -- Whether it became missing although no workflow's trigger matches its update.
    is_untriggered boolean NOT NULL DEFAULT false,
    -- Whether its deadline was postponed because the forge did not yet know of a conflict.
    has_awaited_merge boolean NOT NULL DEFAULT false,
    -- Whether the forge had published a release of its tag at the read after its deadline. A prerelease does not count.
    has_release boolean NOT NULL DEFAULT false,
    -- default_branch, tags or other. Set by a trigger when the build becomes missing.
    ref_class text,
    -- For a missing build: when the last build of its repository and endpoint began that has worked, and has expired
    -- since.
    expired_build_at timestamp with time zone,
    CONSTRAINT expected_builds_pkey PRIMARY KEY (event_id, endpoint_id),
    CONSTRAINT expected_builds_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT expected_builds_interruptions_check CHECK (interruptions >= 0),
    CONSTRAINT expected_builds_state_check CHECK (state = ANY (ARRAY['expected'::text, 'running'::text,
        'finished'::text, 'missing'::text, 'dismissed'::text]))
);
CREATE INDEX expected_builds_by_time ON expected_builds (delivered_at);
CREATE INDEX expected_builds_counted_losses ON expected_builds (delivered_at) INCLUDE (endpoint_id, repository_id,
    state, started_at, was_missed, rescued_at, is_sent) WHERE was_missed OR state = 'missing'::text
    OR rescued_at IS NOT NULL;
CREATE INDEX expected_builds_dismissed_by_commit ON expected_builds (commit_sha) WHERE state = 'dismissed'::text;
CREATE INDEX expected_builds_durations ON expected_builds (repository_id, endpoint_id, progressed_at)
    WHERE state = 'finished'::text AND progressed_at IS NOT NULL;
CREATE INDEX expected_builds_finished_by_commit ON expected_builds (commit_sha) WHERE state = 'finished'::text;
CREATE INDEX expected_builds_finished_by_decider ON expected_builds (decided_by) WHERE state = 'finished'::text;
CREATE INDEX expected_builds_listed_by_endpoint ON expected_builds (endpoint_id, delivered_at)
    WHERE after_sha <> ''::text;
CREATE INDEX expected_builds_listed_by_ref ON expected_builds (substr(ref, 1, 500), delivered_at);
CREATE INDEX expected_builds_listed_by_repository ON expected_builds (repository_id, delivered_at)
    WHERE after_sha <> ''::text;
CREATE INDEX expected_builds_listed_by_state ON expected_builds (state, delivered_at) WHERE after_sha <> ''::text
    AND state <> 'finished'::text;
CREATE INDEX expected_builds_listed_failed ON expected_builds (delivered_at) WHERE after_sha <> ''::text
    AND may_have_failed;
CREATE INDEX expected_builds_listed_failed_by_repository ON expected_builds (repository_id, delivered_at)
    WHERE after_sha <> ''::text AND may_have_failed;
CREATE INDEX expected_builds_listed_missed ON expected_builds (delivered_at) WHERE after_sha <> ''::text
    AND (was_missed OR state = 'missing'::text);
CREATE INDEX expected_builds_listed_rescued ON expected_builds (delivered_at) WHERE after_sha <> ''::text
    AND rescued_at IS NOT NULL;
CREATE INDEX expected_builds_listed_unbuilt ON expected_builds (delivered_at) WHERE after_sha <> ''::text
    AND (state = 'dismissed'::text OR decided_by <> commit_sha);
CREATE INDEX expected_builds_open ON expected_builds (repository_id, endpoint_id)
    WHERE state = ANY (ARRAY['expected'::text, 'running'::text, 'missing'::text]);
CREATE INDEX expected_builds_running_on_forge ON expected_builds (delivered_at) WHERE forge_is_running;
CREATE INDEX expected_builds_started ON expected_builds (repository_id, endpoint_id, GREATEST(started_at,
    delivered_at)) WHERE started_at IS NOT NULL;
CREATE INDEX expected_builds_unsent_rescues ON expected_builds (rescued_at) WHERE rescued_at IS NOT NULL
    AND NOT is_sent AND NOT was_missed;
CREATE INDEX expected_builds_unsurveyed ON expected_builds (endpoint_id, survey_due_at) WHERE survey_due_at IS NOT NULL;
CREATE TRIGGER expected_builds_classify BEFORE INSERT OR UPDATE OF state ON expected_builds FOR EACH ROW
    WHEN (new.state = 'missing'::text AND new.ref_class IS NULL) EXECUTE FUNCTION surehook_classify_missing_build();
CREATE TRIGGER expected_builds_count_deleted AFTER DELETE ON expected_builds FOR EACH ROW
    WHEN (old.started_at IS NOT NULL) EXECUTE FUNCTION surehook_count_seen_build();
CREATE TRIGGER expected_builds_count_inserted AFTER INSERT ON expected_builds FOR EACH ROW
    WHEN (new.started_at IS NOT NULL) EXECUTE FUNCTION surehook_count_seen_build();
CREATE TRIGGER expected_builds_count_updated AFTER UPDATE OF started_at, delivered_at ON expected_builds FOR EACH ROW
    WHEN ((old.started_at IS NULL) <> (new.started_at IS NULL) OR old.delivered_at <> new.delivered_at)
    EXECUTE FUNCTION surehook_count_seen_build();
CREATE TRIGGER expected_builds_find_failure BEFORE INSERT OR UPDATE OF state, decided_by ON expected_builds
    FOR EACH ROW WHEN (NOT new.may_have_failed) EXECUTE FUNCTION surehook_find_failure_of_build();

-- The repositories of which a status has expired. Unlike others without statuses, they have had a CI.
CREATE TABLE expired_status_repositories (
    -- The repository.
    repository_id uuid NOT NULL,
    CONSTRAINT expired_status_repositories_pkey PRIMARY KEY (repository_id)
);

-- What a forge has said about the token and the webhook of a connection.
CREATE TABLE forge_access (
    -- The connection.
    connection_id uuid NOT NULL,
    -- NULL: never, or the forge does not say.
    token_expires_at timestamp with time zone,
    -- Whether GitHub has sent a webhook of the organization, the only kind that can be recovered, with the current
    -- secret. NULL: unknown.
    has_organization_hook boolean,
    -- The installation and webhook of the GitHub App, as a listing last read them. NULL: none has.
    app_setup jsonb,
    CONSTRAINT forge_access_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forge_access_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_access_app_setup_check CHECK (jsonb_typeof(app_setup) = 'object'::text)
);

-- A fetched value of a ref that waits for its report.
CREATE TABLE forge_awaited_refs (
    -- The mirror.
    repository_id uuid NOT NULL,
    -- The full name of the ref.
    ref bytea NOT NULL,
    -- The object id. Empty for a deletion.
    value bytea NOT NULL,
    -- The start of the fetch that found it.
    found_at timestamp with time zone NOT NULL,
    -- The start of the wait. The report of a value that was found no later renews it.
    awaited_since timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT forge_awaited_refs_pkey PRIMARY KEY (repository_id, ref),
    CONSTRAINT forge_awaited_refs_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES repositories(repository_id) ON DELETE CASCADE,
    CONSTRAINT forge_awaited_refs_value_check CHECK (octet_length(value) = ANY (ARRAY[0, 20, 32]))
) WITH (vacuum_truncate=false);

-- The request budget of each forge connection, which all servers share. Every request updates its row.
CREATE TABLE forge_budgets (
    -- The connection.
    connection_id uuid NOT NULL,
    -- Whether the user gave forges.interval_s. Any value other than the default counts as given.
    is_interval_chosen boolean NOT NULL,
    -- The budget for the API and Git together.
    requests_per_hour integer NOT NULL,
    -- The time between the regular polls of each repository.
    sweep_s integer NOT NULL,
    -- Whether sweep_s is longer than forges.interval_s.
    is_stretched boolean NOT NULL,
    -- Until when the requests so far have used up the budget.
    spent_until timestamp with time zone NOT NULL DEFAULT now(),
    -- The same for the requests of Git alone.
    git_spent_until timestamp with time zone NOT NULL DEFAULT now(),
    -- Until when no request is sent, because the forge has reported a rate limit.
    held_until timestamp with time zone,
    -- Whether polls wait for a successful listing, because the API has responded with 401.
    is_token_rejected boolean NOT NULL DEFAULT false,
    -- When a poll last had to wait for the budget.
    deferred_at timestamp with time zone,
    CONSTRAINT forge_budgets_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forge_budgets_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_budgets_requests_per_hour_check CHECK (requests_per_hour > 0),
    CONSTRAINT forge_budgets_sweep_s_check CHECK (sweep_s > 0)
) WITH (fillfactor=50);

-- The ref updates of the last hour, by which late and repeated reports are recognized.
CREATE TABLE forge_captured_updates (
    -- The mirror.
    repository_id uuid NOT NULL,
    -- The full name of the ref.
    ref bytea NOT NULL,
    -- The number of the update within its ref.
    seq bigint NOT NULL,
    -- Its event.
    event_id uuid NOT NULL,
    -- The previous object id. Empty for a creation.
    old_value bytea NOT NULL,
    -- The new object id. Empty for a deletion.
    new_value bytea NOT NULL,
    -- It had no verified report, so it can stand for several updates.
    is_gap boolean NOT NULL,
    -- The kinds of its reports that have arrived.
    kinds text[] NOT NULL,
    -- When its event was recorded.
    captured_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT forge_captured_updates_pkey PRIMARY KEY (repository_id, ref, seq),
    CONSTRAINT forge_captured_updates_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES repositories(repository_id) ON DELETE CASCADE,
    CONSTRAINT forge_captured_updates_new_value_check CHECK (octet_length(new_value) = ANY (ARRAY[0, 20, 32])),
    CONSTRAINT forge_captured_updates_old_value_check CHECK (octet_length(old_value) = ANY (ARRAY[0, 20, 32]))
) WITH (vacuum_truncate=false);
CREATE INDEX forge_captured_updates_by_age ON forge_captured_updates (captured_at);

-- The schedule and position of the comparison of each connection's pull requests.
CREATE TABLE forge_comparisons (
    -- The connection.
    connection_id uuid NOT NULL,
    -- Since when relayed events are in forge_pull_requests. NULL: the connection is older than that table, and no
    -- server that fills it has run yet.
    tracked_since timestamp with time zone,
    -- When a comparison is due.
    next_run_at timestamp with time zone NOT NULL DEFAULT now(),
    -- Since when each endpoint selects the connection's pull requests, by its id.
    selections jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- The start of the comparison that recorded all open pull requests. NULL: none has yet.
    baseline_at timestamp with time zone,
    -- All changes before this time, by the clock of the forge, have been compared.
    listed_until timestamp with time zone,
    -- When the first of the consecutive failed comparisons finished.
    failing_since timestamp with time zone,
    -- Whether they have lasted long enough for an alert, although the repositories can be listed.
    failure_persists boolean NOT NULL DEFAULT false,
    -- The cause of the last of them.
    last_error text,
    -- The cause of last_error, such as http_403.
    last_error_cause text NOT NULL DEFAULT 'unspecified'::text,
    -- Whether the last run had more reads than it could make. The next one continues them, and does not search.
    is_draining boolean NOT NULL DEFAULT false,
    -- When the last repository had its turn in the sweep of open pull requests.
    swept_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The id of that repository in the forge.
    swept_id bigint NOT NULL DEFAULT 0,
    CONSTRAINT forge_comparisons_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forge_comparisons_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_comparisons_check CHECK ((baseline_at IS NULL) = (listed_until IS NULL)),
    CONSTRAINT forge_comparisons_check1 CHECK ((failing_since IS NULL) = (last_error IS NULL))
) WITH (fillfactor=70);

-- The webhooks that a forge is known to have sent. Bodies are in outbox_events.
CREATE TABLE forge_hooks (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id that the forge sent, or a hash of the request if it sent none.
    delivery_id text NOT NULL,
    -- stored: committed with its event, if it has one. missing: GitHub lists it, but it has not arrived. lost: GitHub
    -- can no longer send it.
    state text NOT NULL,
    -- When it reached that state. The row expires with the retention period, but after two weeks at the earliest.
    changed_at timestamp with time zone NOT NULL DEFAULT now(),
    -- GitHub's id of the attempt to repeat.
    attempt_id bigint,
    -- The time of that attempt, by GitHub's clock.
    sent_at timestamp with time zone,
    -- The number of requests for a redelivery.
    requests integer NOT NULL DEFAULT 0,
    -- The time of the last of them.
    requested_at timestamp with time zone,
    -- It was acknowledged without its event, as for an excluded repository. Recovery does not request it, but a
    -- redelivery is not a duplicate.
    is_dropped boolean NOT NULL DEFAULT false,
    -- If the id is the hash of an event: how often the webhook at each level, such as repository or organization, has
    -- sent it.
    arrivals jsonb,
    CONSTRAINT forge_hooks_pkey PRIMARY KEY (connection_id, delivery_id),
    CONSTRAINT forge_hooks_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_hooks_arrivals_check CHECK (jsonb_typeof(arrivals) = 'object'::text),
    CONSTRAINT forge_hooks_check CHECK (state = 'stored'::text OR num_nulls(attempt_id, sent_at) = 0),
    CONSTRAINT forge_hooks_check1 CHECK ((requests = 0) = (requested_at IS NULL)),
    CONSTRAINT forge_hooks_delivery_id_check CHECK (octet_length(delivery_id) >= 1
        AND octet_length(delivery_id) <= 100),
    CONSTRAINT forge_hooks_requests_check CHECK (requests >= 0),
    CONSTRAINT forge_hooks_state_check CHECK (state = ANY (ARRAY['stored'::text, 'missing'::text, 'lost'::text]))
);
CREATE INDEX forge_hooks_by_age ON forge_hooks (changed_at);
CREATE INDEX forge_hooks_not_stored ON forge_hooks (connection_id, sent_at) WHERE state <> 'stored'::text;
CREATE INDEX forge_hooks_requested ON forge_hooks (connection_id, requested_at) WHERE requested_at IS NOT NULL;

-- What a forge lists about a repository, besides the columns of remotes. For a mirror that 0.3.0 registered, the next
-- listing adds the row.
CREATE TABLE forge_identities (
    -- The mirror.
    repository_id uuid NOT NULL,
    -- The row applies only while remotes has this value.
    upstream_id bigint NOT NULL,
    -- By the clock of the forge. The same id with another time is another repository.
    created_at timestamp with time zone,
    -- The public clone URL, for payloads. Polls use remotes.url.
    clone_url text,
    -- The visibility and other facts for rendered bodies, from the latest listing or push webhook.
    facts jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- Whether the forge has archived it, so that it accepts no push.
    is_archived boolean NOT NULL DEFAULT false,
    -- The estimate of its size on disk by the forge. NULL: unknown.
    size_bytes bigint,
    -- The short name, which is known before the first fetch.
    default_branch text,
    CONSTRAINT forge_identities_pkey PRIMARY KEY (repository_id),
    CONSTRAINT forge_identities_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES remotes(repository_id) ON DELETE CASCADE,
    CONSTRAINT forge_identities_facts_check CHECK (jsonb_typeof(facts) = 'object'::text),
    CONSTRAINT forge_identities_size_bytes_check CHECK (size_bytes >= 0)
);

-- Which changes the webhook of each connection is expected to report.
CREATE TABLE forge_listeners (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The kinds of changes that it has reported since its secret was created.
    topics text[] NOT NULL DEFAULT '{}'::text[],
    -- Since when webhooks have been accepted without an interruption.
    listening_since timestamp with time zone NOT NULL DEFAULT now(),
    -- When a server last confirmed that.
    listening_until timestamp with time zone NOT NULL DEFAULT '-infinity'::timestamp with time zone,
    CONSTRAINT forge_listeners_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forge_listeners_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_listeners_topics_check CHECK (topics <@ '{default_branch,other_branch,pull_request}'::text[])
) WITH (fillfactor=70);

-- The reads that the comparisons of each connection have yet to make. A successful read deletes its row.
CREATE TABLE forge_pull_reads (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge.
    upstream_id bigint NOT NULL,
    -- The number of the pull request, or 0 for the list of the repository's pull requests.
    number bigint NOT NULL,
    -- By the clock of the forge: the last known change of the pull request, or the oldest change to list. NULL: list
    -- the open ones.
    changed_at timestamp with time zone,
    -- Whether it belongs to the first record of the open pull requests.
    is_baseline boolean NOT NULL DEFAULT false,
    -- When it is due.
    due_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The number of consecutive failed attempts.
    failures integer NOT NULL DEFAULT 0,
    -- The class of the last failure.
    problem text,
    -- The description of the last failure.
    last_error text,
    -- The cause of last_error, such as http_403.
    last_error_cause text,
    -- The new head that an earlier attempt has seen. Its event is sent if the next attempt sees it too.
    seen_head text,
    CONSTRAINT forge_pull_reads_pkey PRIMARY KEY (connection_id, upstream_id, number),
    CONSTRAINT forge_pull_reads_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_pull_reads_check CHECK (number = 0 OR changed_at IS NOT NULL),
    CONSTRAINT forge_pull_reads_check1 CHECK (num_nulls(NULLIF(failures, 0), problem, last_error,
        last_error_cause) = ANY (ARRAY[0, 4])),
    CONSTRAINT forge_pull_reads_number_check CHECK (number >= 0),
    CONSTRAINT forge_pull_reads_problem_check CHECK (problem = ANY (ARRAY['unreachable'::text, 'rejected'::text]))
);

-- The state of each pull request that was last relayed. It commits with that event.
CREATE TABLE forge_pull_requests (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge.
    upstream_id bigint NOT NULL,
    -- The number of the pull request in that repository.
    number bigint NOT NULL,
    -- The id of its head commit.
    head text NOT NULL,
    -- False if it is closed or merged.
    is_open boolean NOT NULL,
    -- Whether it is marked as a draft.
    is_draft boolean NOT NULL,
    -- The time of that state, by the clock of the forge.
    updated_at timestamp with time zone NOT NULL,
    -- hook: the forge's event was relayed. reconstructed: surehook built the event. unsent: there was no event for this
    -- state.
    source text NOT NULL,
    -- When that state was stored. A closed pull request expires two weeks later.
    recorded_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- The updated_at of the last reconstructed event, which replaces all events up to that time.
    reconstructed_until timestamp with time zone,
    -- The time of the last change that a comparison has covered, by the clock of the forge. NULL: it must be compared.
    compared_until timestamp with time zone,
    -- Why the missing event for this state could not be built. It is reported for a day.
    error text,
    -- Whether the forge responded with 404 to the last read. The sweep then does not read it again.
    is_absent boolean NOT NULL DEFAULT false,
    CONSTRAINT forge_pull_requests_pkey PRIMARY KEY (connection_id, upstream_id, number),
    CONSTRAINT forge_pull_requests_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_pull_requests_source_check CHECK (source = ANY (ARRAY['hook'::text, 'reconstructed'::text,
        'unsent'::text]))
);

-- Unused since release 0.6.0, which replaced it with forge_reports.
CREATE TABLE forge_pushers (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge.
    upstream_id bigint NOT NULL,
    -- The full name of the ref.
    ref bytea NOT NULL,
    -- Its new object id. Empty for a deletion.
    value bytea NOT NULL,
    -- The user name of the account.
    name text NOT NULL,
    -- Its id in the forge.
    account_id bigint,
    -- Its email address.
    email text,
    -- When the webhook arrived.
    received_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- The previous object id, empty for a creation. Null unless the webhook had the name and creation time of the
    -- mirror.
    identified_before bytea,
    CONSTRAINT forge_pushers_pkey PRIMARY KEY (connection_id, upstream_id, ref, value),
    CONSTRAINT forge_pushers_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE
);

-- The position of each GitHub connection in the deliveries of its webhook, and the last period in which a connection
-- may have lost some.
CREATE TABLE forge_recovery (
    -- The connection.
    connection_id uuid NOT NULL,
    -- When a server last started a run.
    started_at timestamp with time zone NOT NULL DEFAULT now(),
    -- GitHub's id of the webhook, or minus the id of the app whose webhook it is. NULL: none has been found yet.
    hook_id bigint,
    -- If the webhook is older than the connection, a time by which it had the hook URL. Earlier deliveries may have
    -- gone elsewhere.
    repointed_at timestamp with time zone,
    -- Every delivery before this time, by GitHub's clock, has a row in forge_hooks. On other forges: when a server last
    -- accepted webhooks.
    listed_until timestamp with time zone NOT NULL,
    -- The next page of an unfinished listing.
    page_cursor text,
    -- The value of listed_until after that listing.
    page_until timestamp with time zone,
    -- The start of the last period whose deliveries expired before they were listed. On other forges: in which no
    -- server accepted webhooks.
    gap_since timestamp with time zone,
    -- When that was noticed, which is its end.
    gap_found_at timestamp with time zone,
    -- The number of consecutive failed runs.
    failures integer NOT NULL DEFAULT 0,
    -- The cause of the last of them.
    last_error text,
    CONSTRAINT forge_recovery_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forge_recovery_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_recovery_check CHECK ((page_cursor IS NULL) = (page_until IS NULL)),
    CONSTRAINT forge_recovery_check1 CHECK ((gap_since IS NULL) = (gap_found_at IS NULL)),
    CONSTRAINT forge_recovery_check2 CHECK ((failures = 0) = (last_error IS NULL))
) WITH (fillfactor=70);

-- A signed push, create or delete webhook. It stays for the retention period, for backfills.
CREATE TABLE forge_reports (
    -- Increases in the order of arrival.
    report_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge. It may have no mirror yet.
    upstream_id bigint NOT NULL,
    -- The full name of the ref.
    ref bytea NOT NULL,
    -- The event. A tag push of GitLab is a push.
    kind text NOT NULL,
    -- The previous object id. Empty for a creation. NULL: the webhook lacks it.
    old_value bytea,
    -- The new object id. Empty for a deletion. NULL: the webhook lacks it.
    new_value bytea,
    -- The user name of the account.
    pusher_name text,
    -- Its id in the forge.
    pusher_id bigint,
    -- Its email address.
    pusher_email text,
    -- The webhook had the name and creation time of the mirror.
    is_identified boolean NOT NULL,
    -- The exact bytes. NULL: they are not passed on.
    body bytea,
    -- The commits and addresses in the body.
    claims jsonb,
    -- When the webhook arrived.
    received_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    -- The event of its update. A poll sets it before it moves the ref in the mirror.
    event_id uuid,
    -- It describes that whole update, and the mirror has every commit that it names.
    is_verified boolean NOT NULL DEFAULT false,
    -- That event is not committed yet.
    is_pending boolean NOT NULL DEFAULT true,
    -- Why an endpoint in the forge's format got a rendered body instead of this one.
    replaced_because text,
    CONSTRAINT forge_reports_pkey PRIMARY KEY (report_id),
    CONSTRAINT forge_reports_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_reports_check CHECK ((body IS NULL) = (claims IS NULL)),
    CONSTRAINT forge_reports_check1 CHECK (is_pending OR event_id IS NOT NULL),
    CONSTRAINT forge_reports_kind_check CHECK (kind = ANY (ARRAY['push'::text, 'create'::text, 'delete'::text])),
    CONSTRAINT forge_reports_new_value_check CHECK (octet_length(new_value) = ANY (ARRAY[0, 20, 32])),
    CONSTRAINT forge_reports_old_value_check CHECK (octet_length(old_value) = ANY (ARRAY[0, 20, 32]))
);
CREATE INDEX forge_reports_by_age ON forge_reports (received_at);
CREATE INDEX forge_reports_by_event ON forge_reports (event_id) WHERE event_id IS NOT NULL;
CREATE INDEX forge_reports_pending ON forge_reports (connection_id, upstream_id, report_id) WHERE is_pending;
CREATE INDEX forge_reports_replaced ON forge_reports (connection_id, report_id) WHERE replaced_because IS NOT NULL;
CREATE TRIGGER check_sequence BEFORE INSERT ON forge_reports FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_check_sequence('forge_reports_report_id_seq', 'report_id');

-- The secrets of forge connections.
CREATE TABLE forge_secrets (
    -- The connection.
    connection_id uuid NOT NULL,
    -- credential: the token for the API and for Git. app_key: the private key of the GitHub App. hook: verifies inbound
    -- webhooks.
    kind text NOT NULL,
    -- The value.
    secret text NOT NULL,
    -- The master key that encrypts secret, or none.
    key_id text NOT NULL DEFAULT 'none'::text,
    CONSTRAINT forge_secrets_pkey PRIMARY KEY (connection_id, kind),
    CONSTRAINT forge_secrets_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_secrets_use_master_key FOREIGN KEY (key_id) REFERENCES outbox_master_key(key_id) DEFERRABLE,
    CONSTRAINT forge_secrets_kind_check CHECK (kind = ANY (ARRAY['credential'::text, 'hook'::text, 'app_key'::text])),
    CONSTRAINT forge_secrets_secret_check CHECK (secret <> ''::text)
);

-- The repositories that signed webhooks have named, until a listing has them.
CREATE TABLE forge_unlisted_repositories (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge.
    upstream_id bigint NOT NULL,
    -- Its full name in the latest webhook. Empty if only its removal was reported.
    name text NOT NULL,
    -- reported: not looked up yet. invisible: the token cannot see it. removed: a webhook reported its deletion or
    -- transfer, so late ones are ignored for a day.
    state text NOT NULL,
    -- When the first webhook arrived, or that of its removal.
    reported_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The refs that those webhooks reported. Its first fetch sends them.
    pushed_refs text[] NOT NULL DEFAULT '{}'::text[],
    CONSTRAINT forge_unlisted_repositories_pkey PRIMARY KEY (connection_id, upstream_id),
    CONSTRAINT forge_unlisted_repositories_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_unlisted_repositories_state_check CHECK (state = ANY (ARRAY['reported'::text, 'invisible'::text,
        'removed'::text]))
);

-- The changes that a poll or a comparison found, and that the webhook should have reported. The next webhook of the
-- repository deletes them.
CREATE TABLE forge_unreported_changes (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge.
    upstream_id bigint NOT NULL,
    -- Distinguishes the changes of one repository.
    change_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- When a poll found it, or when the pull request changed.
    found_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT forge_unreported_changes_pkey PRIMARY KEY (connection_id, upstream_id, change_id),
    CONSTRAINT forge_unreported_changes_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE
);

-- Counts the webhooks of a connection that no endpoint selected when they arrived.
CREATE TABLE forge_unselected_hooks (
    -- The connection.
    connection_id uuid NOT NULL,
    -- The day of the last one, in UTC.
    day date NOT NULL,
    -- Their size on that day, including those beyond the limit, which were not stored.
    bytes bigint NOT NULL,
    CONSTRAINT forge_unselected_hooks_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forge_unselected_hooks_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE,
    CONSTRAINT forge_unselected_hooks_bytes_check CHECK (bytes >= 0)
);

-- A relayed event that enters the outbox after the pushes that were reported before it.
CREATE TABLE forge_waiting_events (
    -- Increases in the order of arrival.
    waiting_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- The connection.
    connection_id uuid NOT NULL,
    -- The id of the repository in the forge.
    upstream_id bigint NOT NULL,
    -- The last report that it waits for. NULL: it waits only for earlier rows.
    after_report_id bigint,
    -- As in outbox_events.
    event_id uuid NOT NULL,
    -- As in outbox_events.
    event_type text NOT NULL,
    -- As in outbox_events.
    aggregate_id text NOT NULL,
    -- As in outbox_events.
    aggregate_name text NOT NULL,
    -- As in outbox_events.
    ordering_key text NOT NULL,
    -- The body of the webhook.
    payload bytea NOT NULL,
    CONSTRAINT forge_waiting_events_pkey PRIMARY KEY (waiting_id),
    CONSTRAINT forge_waiting_events_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE
) WITH (vacuum_truncate=false);
CREATE INDEX forge_waiting_events_in_order ON forge_waiting_events (connection_id, upstream_id, waiting_id);
CREATE TRIGGER check_sequence BEFORE INSERT ON forge_waiting_events FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_check_sequence('forge_waiting_events_waiting_id_seq', 'waiting_id');

-- The forge connections, with the state of their listings and inbound hooks.
CREATE TABLE forges (
    -- Also the last segment of the hook URL.
    connection_id uuid NOT NULL,
    -- The name in commands.
    name text NOT NULL,
    -- The dialect of the API.
    kind text NOT NULL,
    -- The base URL. The token is sent nowhere else.
    url text NOT NULL,
    -- The organization, group or user.
    org text NOT NULL,
    -- The time between polls of each repository, and the shortest regular time between listings.
    interval_s integer NOT NULL,
    -- Globs of the repositories to leave out.
    excludes text[] NOT NULL,
    -- Whether the host may resolve to a loopback or private address.
    allow_private boolean NOT NULL,
    -- The trusted certificate authorities, as PEM. NULL: those of the system.
    ca_certificates text,
    -- Whether listings and polls are suspended.
    paused boolean NOT NULL,
    -- When a listing is due. It advances only after one, so an interrupted one is repeated.
    next_listing_at timestamp with time zone NOT NULL DEFAULT now(),
    -- Pending requests for an immediate listing. A listing subtracts only those that preceded it.
    signals bigint NOT NULL DEFAULT 0,
    -- Identifies the running listing.
    claim_id uuid,
    -- Until when no other listing starts. The running one keeps extending it.
    claimed_until timestamp with time zone NOT NULL DEFAULT '-infinity'::timestamp with time zone,
    -- When the last listing finished.
    last_listing_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When the last successful listing started.
    last_success_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The same by the clock of the forge. A repository that is created later is new.
    listed_at timestamp with time zone NOT NULL,
    -- The first value of listed_at.
    first_listed_at timestamp with time zone NOT NULL,
    -- The number of repositories in that listing.
    listed integer NOT NULL DEFAULT 0,
    -- The number of followed repositories that it lacked, if they were too many to stop following without confirmation.
    missing integer NOT NULL DEFAULT 0,
    -- The listed repositories that are not followed, by their id in the forge, with the reason.
    unfollowed jsonb NOT NULL,
    -- The number of consecutive failed listings.
    failures integer NOT NULL DEFAULT 0,
    -- When the first of them finished.
    failing_since timestamp with time zone,
    -- Whether they have lasted long enough for an alert.
    failure_persists boolean NOT NULL DEFAULT false,
    -- The class of the last failure. NULL after a success.
    problem text,
    -- The description of the last failure. NULL after a success.
    last_error text,
    -- When the last valid inbound webhook arrived.
    last_hook_at timestamp with time zone,
    -- Consecutive rejected inbound webhooks. Counting stops at the threshold of the alert.
    hooks_rejected integer NOT NULL DEFAULT 0,
    -- Why the last of them was rejected.
    last_hook_error text,
    -- When the connection was added.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The source of clone_url in payloads. forge: forge_identities.clone_url. connection: remotes.url.
    clone_url_from text NOT NULL DEFAULT 'forge'::text,
    -- The values that an upgrade has set to keep the behavior of an earlier release, by column. A manifest that omits
    -- such a setting does not reset that value.
    retained_settings jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- The cause of last_error, such as certificate_expired or http_502.
    last_error_cause text NOT NULL DEFAULT 'unspecified'::text,
    -- The GitHub App that the connection authenticates as, unless it has a token.
    app_id bigint,
    -- The headers that named the installation in the forge's latest webhook. Webhooks in its format repeat them.
    site_headers jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- The source of the body of a push in the forge's own format. forge: its webhook. mirror: it is always rendered.
    push_body_from text NOT NULL DEFAULT 'forge'::text,
    -- Globs of the only repositories to follow. Empty: all. With a selection, release 0.7.0 appended two entries to
    -- excludes, which are ignored.
    includes text[] NOT NULL DEFAULT '{}'::text[],
    CONSTRAINT forges_pkey PRIMARY KEY (connection_id),
    CONSTRAINT forges_name_key UNIQUE (name),
    CONSTRAINT forges_app_id_check CHECK (app_id > 0),
    CONSTRAINT forges_check CHECK (num_nulls(NULLIF(failures, 0), failing_since, problem, last_error) = ANY (ARRAY[0,
        4])),
    CONSTRAINT forges_clone_url_from_check CHECK (clone_url_from = ANY (ARRAY['forge'::text, 'connection'::text])),
    CONSTRAINT forges_interval_s_check CHECK (interval_s > 0),
    CONSTRAINT forges_kind_check CHECK (kind = ANY (ARRAY['github'::text, 'gitea'::text, 'gitlab'::text])),
    CONSTRAINT forges_problem_check CHECK (problem = ANY (ARRAY['unreachable'::text, 'rejected'::text])),
    CONSTRAINT forges_push_body_from_check CHECK (push_body_from = ANY (ARRAY['forge'::text, 'mirror'::text])),
    CONSTRAINT forges_retained_settings_check CHECK (jsonb_typeof(retained_settings) = 'object'::text),
    CONSTRAINT forges_signals_check CHECK (signals >= 0)
) WITH (fillfactor=70);
CREATE UNIQUE INDEX forges_org_key ON forges (url, lower(org));

-- Has one row while a manifest is being applied.
CREATE TABLE manifest_lock (
    -- Limits the table to one row.
    is_only_row boolean NOT NULL DEFAULT true,
    -- Random for each apply.
    holder_id uuid NOT NULL,
    -- After this time, another apply can take the lock. The holder extends it.
    expires_at timestamp with time zone NOT NULL,
    CONSTRAINT manifest_lock_pkey PRIMARY KEY (is_only_row),
    CONSTRAINT manifest_lock_is_only_row_check CHECK (is_only_row)
);

-- The references with which each resource was last applied. Their values are not stored here.
CREATE TABLE manifest_references (
    -- Its kind and name, such as endpoint ci.
    resource text NOT NULL,
    -- The setting, such as token or headers.Authorization.
    key text NOT NULL,
    -- env:VARIABLE or file:PATH.
    source text NOT NULL,
    -- The server that is sent the value. NULL if none is, as for a signing secret.
    recipient text,
    CONSTRAINT manifest_references_pkey PRIMARY KEY (resource, key)
);

-- Internal. The keys that a missing build has in build_excuses. The build can outlast its event, and still start or be
-- remembered.
CREATE TABLE missed_build_keys (
    -- The push or pull request event.
    event_id uuid NOT NULL,
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- As in build_precedents.
    kind text NOT NULL,
    -- As in build_precedents.
    family text NOT NULL,
    -- The person of each key.
    people text[] NOT NULL,
    -- The area of each key, in the same order.
    areas text[] NOT NULL,
    -- The contexts that have reported in place of the usual CI server. Remembering the build accepts them as a CI
    -- server.
    unrecognized_contexts text[] NOT NULL DEFAULT '{}'::text[],
    CONSTRAINT missed_build_keys_pkey PRIMARY KEY (event_id, endpoint_id),
    CONSTRAINT missed_build_keys_event_id_endpoint_id_fkey FOREIGN KEY (event_id, endpoint_id)
        REFERENCES expected_builds(event_id, endpoint_id) ON DELETE CASCADE,
    CONSTRAINT missed_build_keys_check CHECK (cardinality(people) = cardinality(areas)
        AND (cardinality(areas) + cardinality(unrecognized_contexts)) > 0)
);

-- Unused since release 0.5.0.
CREATE TABLE missing_builds (
    -- The push or pull request.
    event_id uuid NOT NULL,
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- When a health check first found it missing.
    missed_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The alert that reports it. NULL while it waits for one.
    alert_id uuid,
    CONSTRAINT missing_builds_pkey PRIMARY KEY (event_id, endpoint_id),
    CONSTRAINT missing_builds_alert_id_fkey FOREIGN KEY (alert_id) REFERENCES alerts(alert_id) ON DELETE SET NULL,
    CONSTRAINT missing_builds_event_id_endpoint_id_fkey FOREIGN KEY (event_id, endpoint_id)
        REFERENCES expected_builds(event_id, endpoint_id) ON DELETE CASCADE
);

-- The repositories that a data directory has recorded, and that the database lost when it went back in time.
CREATE TABLE missing_repositories (
    -- Its former id.
    repository_id uuid NOT NULL,
    -- The storage that recorded it.
    storage_id uuid NOT NULL,
    -- Its former name.
    name text NOT NULL,
    -- Its absolute path if it was imported, as bytes.
    path bytea,
    -- It was added again, or an operator has accepted its loss.
    is_settled boolean NOT NULL DEFAULT false,
    CONSTRAINT missing_repositories_pkey PRIMARY KEY (repository_id)
);

-- The polls that found pushes. Those pushes happened between the two times.
CREATE TABLE poll_periods (
    -- The followed repository.
    repository_id uuid NOT NULL,
    -- When the poll ended.
    polled_at timestamp with time zone NOT NULL,
    -- When the previous successful poll ended.
    unchanged_at timestamp with time zone NOT NULL,
    CONSTRAINT poll_periods_pkey PRIMARY KEY (repository_id, polled_at)
);
CREATE INDEX poll_periods_by_time ON poll_periods (polled_at);

-- Internal. A new server or worker. It deletes its row when it stops in order or has run for five minutes.
CREATE TABLE process_starts (
    -- Random for each start.
    process_id uuid NOT NULL,
    -- The host name.
    node text NOT NULL,
    -- When the process started.
    started_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When it was last known to run.
    seen_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT process_starts_pkey PRIMARY KEY (process_id)
);

-- Each public_url through which a server has reached this installation.
CREATE TABLE public_urls (
    -- The storage of that server. A server on another network may never reach the URL.
    storage_id uuid NOT NULL,
    -- As in storages.public_url.
    url text NOT NULL,
    -- The cause code with which requests have failed for a minute. NULL while they succeed.
    failure_cause text,
    CONSTRAINT public_urls_pkey PRIMARY KEY (storage_id, url),
    CONSTRAINT public_urls_storage_id_fkey FOREIGN KEY (storage_id) REFERENCES storages(storage_id) ON DELETE CASCADE
);

-- The relayed events that start or end the expectation of a pull request's build.
CREATE TABLE pull_request_changes (
    -- The relayed event.
    event_id uuid NOT NULL,
    -- The base repository.
    repository_id uuid NOT NULL,
    -- refs/pull/N/head or refs/merge-requests/N/head.
    ref text COLLATE "C" NOT NULL,
    -- updated (opened, or a new head), resumed (reopened, or no longer a draft), draft or closed.
    change text NOT NULL,
    -- The head commit.
    head_sha text COLLATE "C" NOT NULL,
    -- The source branch.
    branch text NOT NULL,
    -- Whether that branch is in another repository.
    is_from_fork boolean NOT NULL,
    -- The time of the change, by the forge's clock. It orders events that arrive late.
    updated_at timestamp with time zone NOT NULL,
    -- When the event arrived.
    created_at timestamp with time zone NOT NULL,
    -- The target branch. NULL: unknown.
    base_branch text,
    -- Whether the title or the head commit is known to ask for no build.
    has_skip_marker boolean NOT NULL DEFAULT false,
    -- Whether the head commit was read from the mirror.
    is_head_read boolean NOT NULL DEFAULT false,
    -- The files that differ between the merge base and the head. NULL: unknown.
    paths text[],
    -- Whether base_branch has changed since the event, whose webhook is therefore outdated.
    is_retargeted boolean NOT NULL DEFAULT false,
    -- The files of an overdue head from a fork, as the forge lists them. NULL: unknown.
    listed_paths text[],
    -- For an overdue head, the ids of the workflows that it need not start.
    excluded_workflows text[] NOT NULL DEFAULT '{}'::text[],
    CONSTRAINT pull_request_changes_pkey PRIMARY KEY (event_id),
    CONSTRAINT pull_request_changes_change_check CHECK (change = ANY (ARRAY['updated'::text, 'resumed'::text,
        'draft'::text, 'closed'::text])),
    CONSTRAINT pull_request_changes_head_sha_check CHECK (head_sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'::text)
);
CREATE INDEX pull_request_changes_by_commit ON pull_request_changes (head_sha);
CREATE INDEX pull_request_changes_by_ref ON pull_request_changes (repository_id, ref, created_at);
CREATE INDEX pull_request_changes_by_time ON pull_request_changes (created_at);
CREATE INDEX pull_request_changes_listed_by_repository ON pull_request_changes (repository_id, created_at)
    WHERE head_sha <> ''::text AND (change = ANY (ARRAY['updated'::text, 'resumed'::text]));

-- Pushes in progress, recorded before Git applies them and kept until they are captured. Rows left by a crash are kept
-- for at least a day.
CREATE TABLE pushes (
    -- Random.
    push_id uuid NOT NULL,
    -- The repository.
    repository_id uuid NOT NULL,
    -- The pusher's display name.
    pusher text,
    -- The options of git push -o, in order, as bytes.
    push_options bytea[] NOT NULL,
    -- The full names of the refs that it asks to change.
    refs bytea[] NOT NULL,
    -- The requested object id of each ref, or zeros for a deletion.
    ids bytea[] NOT NULL,
    -- When the push was recorded.
    noted_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT pushes_pkey PRIMARY KEY (push_id),
    CONSTRAINT pushes_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT pushes_check CHECK (cardinality(ids) = cardinality(refs))
);
CREATE INDEX pushes_by_repository ON pushes (repository_id, noted_at);

-- What the listings of a forge say about the activity in each repository.
CREATE TABLE remote_hints (
    -- The mirror.
    repository_id uuid NOT NULL,
    -- The time of its last activity in the latest listing, by the clock of the forge.
    activity_at timestamp with time zone NOT NULL,
    -- Until when, by the same clock, a push may leave activity_at unchanged.
    blind_until timestamp with time zone NOT NULL,
    -- Whether activity_at has changed since the first listing.
    has_changed boolean NOT NULL DEFAULT false,
    -- When a listing last found a change. NULL once a poll that started later has succeeded.
    changed_at timestamp with time zone,
    -- The start of the last listing before that change, if it would have shown a push.
    unchanged_at timestamp with time zone,
    CONSTRAINT remote_hints_pkey PRIMARY KEY (repository_id),
    CONSTRAINT remote_hints_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES remotes(repository_id) ON DELETE CASCADE
);

-- The secrets of followed repositories.
CREATE TABLE remote_secrets (
    -- The followed repository.
    repository_id uuid NOT NULL,
    -- credential: the HTTP token or SSH private key. hook: verifies inbound webhooks.
    kind text NOT NULL,
    -- The value.
    secret text NOT NULL,
    -- The master key that encrypts secret, or none.
    key_id text NOT NULL DEFAULT 'none'::text,
    CONSTRAINT remote_secrets_pkey PRIMARY KEY (repository_id, kind),
    CONSTRAINT remote_secrets_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES remotes(repository_id) ON DELETE CASCADE,
    CONSTRAINT remote_secrets_use_master_key FOREIGN KEY (key_id) REFERENCES outbox_master_key(key_id) DEFERRABLE,
    CONSTRAINT remote_secrets_kind_check CHECK (kind = ANY (ARRAY['credential'::text, 'hook'::text])),
    CONSTRAINT remote_secrets_secret_check CHECK (secret <> ''::text)
);

-- The upstream and polling state of each followed repository. Every poll updates its row, so only keys are indexed.
CREATE TABLE remotes (
    -- The mirror. Its origin is hosted.
    repository_id uuid NOT NULL,
    -- The URL to fetch from, without credentials; the default clone URL in payloads.
    url text NOT NULL,
    -- The default web URL in payloads, derived from url.
    web_url text,
    -- The default SSH URL in payloads, derived from url.
    ssh_url text,
    -- The user name sent with an HTTP token. NULL: the default.
    username text,
    -- The trusted SSH host keys.
    known_hosts text,
    -- The trusted certificate authorities, as PEM. NULL: those of the system.
    ca_certificates text,
    -- Whether the host may resolve to a loopback or private address.
    allow_private boolean NOT NULL,
    -- The time between polls.
    interval_s integer NOT NULL,
    -- Whether polling is suspended.
    paused boolean NOT NULL,
    -- When a poll is due. It advances only after a poll, so an interrupted one is repeated.
    next_poll_at timestamp with time zone NOT NULL DEFAULT now(),
    -- Pending requests for an immediate poll. A poll subtracts only those that preceded it.
    signals bigint NOT NULL DEFAULT 0,
    -- When the last valid inbound webhook arrived.
    last_hook_at timestamp with time zone,
    -- When the last poll finished.
    last_poll_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When the mirror was last known to match the upstream.
    last_success_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The number of consecutive failed polls.
    failures integer NOT NULL DEFAULT 0,
    -- When the first of them finished.
    failing_since timestamp with time zone,
    -- The class of the last failure. NULL after a success.
    problem text,
    -- The description of the last failure. NULL after a success.
    last_error text,
    -- Whether deletions need confirmation. Only a successful poll clears it.
    deletions_held boolean NOT NULL DEFAULT false,
    -- Consecutive rejected inbound webhooks. Counting stops at the threshold of the alert.
    hooks_rejected integer NOT NULL DEFAULT 0,
    -- Why the last of them was rejected.
    last_hook_error text,
    -- Describes the upstream refs that the last successful poll could not store. NULL: none.
    set_aside text,
    -- Whether the upstream rate-limited the last poll. Signals then wait for next_poll_at.
    rate_limited boolean NOT NULL DEFAULT false,
    -- The forge connection that provides the settings and the credential. NULL: it is followed individually.
    connection_id uuid,
    -- The id of the repository in the forge; the default numeric id in payloads. Negative once the forge has given the
    -- id to another repository.
    upstream_id bigint,
    -- Why its connection no longer polls it. It is then also paused. hidden: the token does not see it, and nothing
    -- shows that it has gone.
    stopped text,
    -- When stopped was last set.
    stopped_at timestamp with time zone,
    -- When a webhook of the forge reported its deletion, or its transfer to another owner.
    removal_hook_at timestamp with time zone,
    -- Decides which refs of the first fetch that finds any are sent. NULL afterwards.
    first_fetch jsonb,
    -- False until the first successful poll of a repository that a connection found.
    is_cloned boolean NOT NULL DEFAULT true,
    -- Whether the failed polls have lasted long enough for the alert of its connection.
    failure_persists boolean NOT NULL DEFAULT false,
    -- The cause of last_error, such as certificate_expired or http_502.
    last_error_cause text NOT NULL DEFAULT 'unspecified'::text,
    -- Since when a reported push has waited for a successful fetch. NULL: none waits.
    waiting_since timestamp with time zone,
    -- A poll has run for an unusually long time, and none has finished since.
    is_poll_slow boolean NOT NULL DEFAULT false,
    CONSTRAINT remotes_pkey PRIMARY KEY (repository_id),
    CONSTRAINT remotes_connection_id_fkey FOREIGN KEY (connection_id) REFERENCES forges(connection_id),
    CONSTRAINT remotes_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT remotes_check CHECK (num_nulls(NULLIF(failures, 0), failing_since, problem, last_error) = ANY (ARRAY[0,
        4])),
    CONSTRAINT remotes_interval_s_check CHECK (interval_s > 0),
    CONSTRAINT remotes_problem_check CHECK (problem = ANY (ARRAY['unreachable'::text, 'rejected'::text,
        'refs_missing'::text])),
    CONSTRAINT remotes_signals_check CHECK (signals >= 0),
    CONSTRAINT remotes_stopped_check CHECK (stopped = ANY (ARRAY['gone'::text, 'hidden'::text, 'excluded'::text])),
    CONSTRAINT remotes_upstream_check CHECK (connection_id IS NULL OR upstream_id IS NOT NULL)
) WITH (fillfactor=70);
CREATE INDEX remotes_released ON remotes (upstream_id) WHERE connection_id IS NULL AND upstream_id IS NOT NULL;
CREATE UNIQUE INDEX remotes_upstream_key ON remotes (connection_id, upstream_id) WHERE connection_id IS NOT NULL;
CREATE TRIGGER remotes_added AFTER INSERT ON remotes FOR EACH ROW EXECUTE FUNCTION surehook_notify_schedule();
CREATE TRIGGER remotes_due_earlier AFTER UPDATE ON remotes FOR EACH ROW WHEN (new.signals > old.signals
    OR new.next_poll_at < old.next_poll_at OR new.last_poll_at < old.last_poll_at OR new.failures < old.failures
    OR old.paused AND NOT new.paused) EXECUTE FUNCTION surehook_notify_schedule();
CREATE TRIGGER remotes_track_waiting_push BEFORE UPDATE OF last_hook_at, last_poll_at, paused ON remotes FOR EACH ROW
    EXECUTE FUNCTION surehook_track_waiting_push();

-- Git repositories. Deleted ones are kept, because history refers to them.
CREATE TABLE repositories (
    -- Random; also written in the config of the repository on disk. The aggregate_id of its events.
    repository_id uuid NOT NULL,
    -- The name in commands and URLs, without .git. Slashes separate groups.
    name text NOT NULL,
    -- The storage that contains it, which determines the node that may access it.
    storage_id uuid NOT NULL,
    -- The path as bytes: relative to the storage root if hosted, absolute if imported.
    path bytea NOT NULL,
    -- hosted: created by surehook. imported: managed by another server and watched by surehook.
    origin text NOT NULL,
    -- creating, active, unavailable (its storage cannot be verified), held (a mass deletion of refs awaits an
    -- operator), deleting, deleted or detached.
    state text NOT NULL,
    -- The reason for the state.
    state_reason text,
    -- The hash algorithm of its object ids.
    object_format text NOT NULL DEFAULT 'sha1'::text,
    -- The number of its newest event; gap-free within an epoch.
    last_sequence bigint NOT NULL DEFAULT 0,
    -- Changes when a restore rewinds last_sequence. Sequences are comparable only within an epoch.
    sequence_epoch uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The peeled commit of the latest captured ref update, excluding deletions.
    last_commit_sha text,
    -- When that update was captured.
    last_pushed_at timestamp with time zone,
    -- When it was registered.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When the row last changed.
    updated_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The numeric id that payloads report unless forge_id is set.
    number bigint NOT NULL GENERATED BY DEFAULT AS IDENTITY,
    -- Overrides the default, PUBLIC_URL/NAME.
    web_url text,
    -- Overrides the default, PUBLIC_URL/NAME.git.
    clone_url text,
    -- The SSH clone URL, if the repository has one.
    ssh_url text,
    -- The id of this repository on the forge that receivers know it from.
    forge_id bigint,
    -- When the files of a deleted repository are erased. NULL: not deleted, or already erased.
    purge_after timestamp with time zone,
    -- The watch that manages this imported repository, if any.
    watch_id uuid,
    -- Identifies its directory, then each parent on the same volume, by inode and birth time. Distinguishes a move from
    -- a copy, and a deletion from an unmounted volume.
    directory_ids bigint[],
    -- Its URL path on the forge, such as team/App.
    forge_path text,
    -- The base URL of the forge, as last reported by a hook.
    detected_url text,
    -- Its id on the forge, as last reported by a hook. forge_id overrides it.
    detected_forge_id bigint,
    -- Whether clones and fetches need no token.
    public_read boolean NOT NULL DEFAULT false,
    -- Patterns of the branches that a push can neither rewrite nor delete.
    protected_branches text[] NOT NULL DEFAULT '{}'::text[],
    -- The path that a watched repository had before its directory lost the suffix .git. A repository that appears there
    -- takes over its endpoints.
    retired_from bytea,
    -- As in watches, for an imported repository outside any watch.
    typed_path bytea,
    -- Above 0 only if an older repository had the same number before numbers were unique. doctor reports it.
    duplicate_rank integer NOT NULL DEFAULT 0,
    CONSTRAINT repositories_pkey PRIMARY KEY (repository_id),
    CONSTRAINT repositories_storage_id_fkey FOREIGN KEY (storage_id) REFERENCES storages(storage_id),
    CONSTRAINT repositories_watch_id_fkey FOREIGN KEY (watch_id) REFERENCES watches(watch_id) ON DELETE SET NULL,
    CONSTRAINT repositories_clone_url_check CHECK (clone_url <> ''::text),
    CONSTRAINT repositories_detected_forge_id_check CHECK (detected_forge_id > 0),
    CONSTRAINT repositories_detected_url_check CHECK (detected_url <> ''::text),
    CONSTRAINT repositories_forge_id_check CHECK (forge_id > 0),
    CONSTRAINT repositories_forge_path_check CHECK (forge_path <> ''::text),
    CONSTRAINT repositories_last_commit_sha_check CHECK (last_commit_sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'::text),
    CONSTRAINT repositories_last_sequence_check CHECK (last_sequence >= 0),
    CONSTRAINT repositories_name_check CHECK (octet_length(name) >= 1 AND octet_length(name) <= 200),
    CONSTRAINT repositories_object_format_check CHECK (object_format = ANY (ARRAY['sha1'::text, 'sha256'::text])),
    CONSTRAINT repositories_origin_check CHECK (origin = ANY (ARRAY['hosted'::text, 'imported'::text])),
    CONSTRAINT repositories_ssh_url_check CHECK (ssh_url <> ''::text),
    CONSTRAINT repositories_state_check CHECK (state = ANY (ARRAY['creating'::text, 'active'::text,
        'unavailable'::text, 'held'::text, 'deleting'::text, 'deleted'::text, 'detached'::text])),
    CONSTRAINT repositories_web_url_check CHECK (web_url <> ''::text)
);
CREATE INDEX repositories_by_lowercase_name ON repositories (lower(name COLLATE "C"));
CREATE INDEX repositories_by_retired_path ON repositories (retired_from) WHERE retired_from IS NOT NULL;
CREATE INDEX repositories_deleted_by_name ON repositories (name) WHERE state = 'deleted'::text;
CREATE INDEX repositories_detached_by_name ON repositories (name) WHERE state = 'detached'::text;
CREATE INDEX repositories_detached_by_path ON repositories (path) WHERE state = 'detached'::text;
CREATE INDEX repositories_duplicates ON repositories (number) WHERE duplicate_rank > 0;
CREATE INDEX repositories_with_typed_path ON repositories (storage_id) WHERE typed_path IS NOT NULL;
CREATE UNIQUE INDEX repositories_name_key ON repositories (name) WHERE state <> ALL (ARRAY['deleted'::text,
    'detached'::text]);
CREATE UNIQUE INDEX repositories_number_key ON repositories (number, duplicate_rank) WHERE number > 0;
CREATE UNIQUE INDEX repositories_path_key ON repositories (storage_id, path) WHERE state <> ALL (ARRAY['deleted'::text,
    'detached'::text]);
CREATE TRIGGER check_sequence BEFORE INSERT ON repositories FOR EACH STATEMENT
    EXECUTE FUNCTION outbox_check_sequence('repositories_number_seq', 'number');
CREATE TRIGGER repositories_moved AFTER UPDATE OF state, storage_id ON repositories FOR EACH ROW
    WHEN (new.state <> old.state OR new.storage_id IS DISTINCT FROM old.storage_id)
    EXECUTE FUNCTION surehook_notify_schedule();

-- The renames after which an endpoint may miss pushes. Setting its scopes deletes its rows.
CREATE TABLE repository_departures (
    -- The renamed repository.
    repository_id uuid NOT NULL,
    -- An endpoint that had deliveries from it and no longer covers it, or that followed the rename of a watched
    -- repository.
    endpoint_id uuid NOT NULL,
    -- Its name before the rename.
    former_name text NOT NULL,
    -- All endpoints that covered that name. Any other that covers the repository is a successor.
    former_endpoint_ids uuid[] NOT NULL,
    -- When it lost that name.
    renamed_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT repository_departures_pkey PRIMARY KEY (endpoint_id, repository_id),
    CONSTRAINT repository_departures_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES repositories(repository_id) ON DELETE CASCADE
);

-- The names that repositories had before a rename, which a manifest may still use.
CREATE TABLE repository_former_names (
    -- The renamed repository.
    repository_id uuid NOT NULL,
    -- A name that it had. Another repository may have it now.
    name text NOT NULL,
    CONSTRAINT repository_former_names_pkey PRIMARY KEY (repository_id, name),
    CONSTRAINT repository_former_names_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES repositories(repository_id) ON DELETE CASCADE
);

-- The codes of messages in repositories.state_reason and remotes.last_error. A code applies while that column equals
-- its message.
CREATE TABLE repository_reason_codes (
    -- The repository that the message concerns.
    repository_id uuid NOT NULL,
    -- capture_suspended or mirror_locked.
    code text NOT NULL,
    -- The last message that was stored with this code.
    message text NOT NULL,
    CONSTRAINT repository_reason_codes_pkey PRIMARY KEY (repository_id, code),
    CONSTRAINT repository_reason_codes_repository_id_fkey FOREIGN KEY (repository_id)
        REFERENCES repositories(repository_id) ON DELETE CASCADE
);

-- The capture cursor of each ref. Rows of deleted refs are kept, so that their numbering continues.
CREATE TABLE repository_refs (
    -- The repository.
    repository_id uuid NOT NULL,
    -- Full ref name, as bytes: git accepts names that are not UTF-8.
    ref bytea NOT NULL,
    -- The last captured object id, or zeros for a deleted ref.
    value bytea NOT NULL,
    -- The number of captured updates of this ref. Part of the event id.
    seq bigint NOT NULL DEFAULT 0,
    -- The offset of the end of the reflog line that produced value. NULL: unknown.
    log_offset bigint,
    -- SHA-256 of that line without its newline. NULL with offset 0: the reflog was empty or missing.
    log_line_hash bytea,
    -- SHA-256 of the reflog's original first line. Distinguishes a log that gc pruned from that of a recreated ref.
    log_birth_hash bytea,
    -- Why capture skipped this ref while it succeeded for the rest of the repository.
    set_aside text,
    -- When the cursor last advanced.
    updated_at timestamp with time zone NOT NULL DEFAULT now(),
    -- The Unix time of the last hook record that is captured. NULL: none.
    record_time_ns bigint,
    -- held: the ref appeared without evidence of a push, and its creation awaits an operator. released: the next
    -- capture sends its creation.
    hold text,
    CONSTRAINT repository_refs_pkey PRIMARY KEY (repository_id, ref),
    CONSTRAINT repository_refs_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT repository_refs_hold_check CHECK (hold = ANY (ARRAY['held'::text, 'released'::text])),
    CONSTRAINT repository_refs_log_birth_hash_check CHECK (octet_length(log_birth_hash) = 32),
    CONSTRAINT repository_refs_log_line_hash_check CHECK (octet_length(log_line_hash) = 32),
    CONSTRAINT repository_refs_log_offset_check CHECK (log_offset >= 0),
    CONSTRAINT repository_refs_place CHECK (log_line_hash IS NULL OR log_offset IS NOT NULL),
    CONSTRAINT repository_refs_ref_check CHECK (octet_length(ref) >= 1 AND octet_length(ref) <= 4096),
    CONSTRAINT repository_refs_seq_check CHECK (seq >= 0),
    CONSTRAINT repository_refs_value_check CHECK (octet_length(value) = ANY (ARRAY[20, 32]))
);
CREATE INDEX repository_refs_hold ON repository_refs (repository_id) WHERE hold IS NOT NULL;

-- Internal. The number of rows of expected_builds that have started. Triggers keep it exact, so it expires with them.
CREATE TABLE seen_build_counts (
    -- The day of their delivered_at, in UTC.
    day date NOT NULL,
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- The repository.
    repository_id uuid NOT NULL,
    -- Their number. The row is deleted with the last of them.
    builds bigint NOT NULL,
    CONSTRAINT seen_build_counts_pkey PRIMARY KEY (day, endpoint_id, repository_id),
    CONSTRAINT seen_build_counts_builds_check CHECK (builds >= 0)
);

-- The latest self-check of each server and worker, for display. A row expires after three minutes.
CREATE TABLE self_checks (
    -- The process.
    process_id uuid NOT NULL,
    -- Its host name and process id.
    node text NOT NULL,
    -- The steps that passed, with their times.
    steps text NOT NULL DEFAULT ''::text,
    -- The step that failed, and why. NULL if all passed.
    failure text,
    -- When the row was written.
    checked_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT self_checks_pkey PRIMARY KEY (process_id),
    CONSTRAINT self_checks_failure_check CHECK (failure <> ''::text)
);

-- What a forge says about the build behind a check run or job. A plain status has no row.
CREATE TABLE status_origins (
    -- The status.
    status_id bigint NOT NULL,
    -- Separates independent checks with the same name, such as those of two apps or workflows.
    source text NOT NULL,
    -- The check suite or pipeline.
    suite_id bigint,
    -- The check run or job.
    run_id bigint,
    -- The branch or tag that was built. NULL: unknown.
    branch text,
    -- When the build started, by the database's clock.
    started_at timestamp with time zone,
    -- What started the build: push, pull_request, manual, unrelated (such as a schedule), or skipped for a pipeline
    -- that did not run. NULL: unknown.
    trigger text,
    -- Whether its run only accompanies a pull request: pull_request_target or a review has started it.
    is_from_base boolean NOT NULL DEFAULT false,
    -- Why the run executed nothing: invalid_file, startup or no_steps. NULL: it did, or that is unknown.
    start_failure text,
    -- Whether a release has started its run. Its trigger is then manual.
    is_release boolean NOT NULL DEFAULT false,
    CONSTRAINT status_origins_pkey PRIMARY KEY (status_id),
    CONSTRAINT status_origins_status_id_fkey FOREIGN KEY (status_id)
        REFERENCES commit_statuses(status_id) ON DELETE CASCADE
);

-- Limits the rate of status_reads for each forge connection, across all processes.
CREATE TABLE status_read_budgets (
    -- The connection.
    connection_id uuid NOT NULL,
    -- Each read moves this time forward. No read starts while it is too far in the future.
    spent_until timestamp with time zone NOT NULL,
    CONSTRAINT status_read_budgets_pkey PRIMARY KEY (connection_id),
    CONSTRAINT status_read_budgets_connection_id_fkey FOREIGN KEY (connection_id)
        REFERENCES forges(connection_id) ON DELETE CASCADE
);

-- Reads of a commit's statuses outside the schedule: after a webhook of the forge, or for surehook status.
CREATE TABLE status_reads (
    -- The repository.
    repository_id uuid NOT NULL,
    -- The commit.
    sha text COLLATE "C" NOT NULL,
    -- When a read was last requested. NULL: one that started later has been stored.
    requested_at timestamp with time zone,
    -- When the last read started.
    started_at timestamp with time zone,
    -- When a read was last requested, started or stored.
    changed_at timestamp with time zone NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT status_reads_pkey PRIMARY KEY (repository_id, sha)
);
CREATE INDEX status_reads_by_time ON status_reads (changed_at);

-- The active server of each storage. Servers of release 0.2.0 and earlier take no lease.
CREATE TABLE storage_leases (
    -- The storage.
    storage_id uuid NOT NULL,
    -- Increases with each acquisition. A server's capture commits only in its own epoch.
    epoch bigint NOT NULL DEFAULT 1,
    -- The process that holds the lease. NULL after a graceful stop.
    server_id uuid,
    -- Its host name and process id, for display.
    node text NOT NULL,
    -- The boot, device and inode of the file that it keeps locked, by which its restart is recognized.
    directory text,
    -- Its boot, process namespace and process id, by which its restart is recognized if that file is missing.
    process text,
    -- A standby may take over after this time.
    expires_at timestamp with time zone NOT NULL,
    CONSTRAINT storage_leases_pkey PRIMARY KEY (storage_id),
    CONSTRAINT storage_leases_storage_id_fkey FOREIGN KEY (storage_id)
        REFERENCES storages(storage_id) ON DELETE CASCADE,
    CONSTRAINT storage_leases_epoch_check CHECK (epoch > 0)
);

-- The servers that wait for a lease, for display.
CREATE TABLE storage_standbys (
    -- The process.
    server_id uuid NOT NULL,
    -- The storage.
    storage_id uuid NOT NULL,
    -- Its host name and process id.
    node text NOT NULL,
    -- Its last heartbeat.
    seen_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT storage_standbys_pkey PRIMARY KEY (server_id),
    CONSTRAINT storage_standbys_storage_id_fkey FOREIGN KEY (storage_id)
        REFERENCES storages(storage_id) ON DELETE CASCADE
);

-- Directories that hold repositories. Each is served, scanned and captured by exactly one node.
CREATE TABLE storages (
    -- Also stored in the directory, to detect a swapped volume.
    storage_id uuid NOT NULL,
    -- The host name of the node that serves it, for display.
    node text NOT NULL,
    -- Absolute path on that node, as bytes.
    root bytea NOT NULL,
    -- When it was first served.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When it was last served.
    updated_at timestamp with time zone NOT NULL DEFAULT now(),
    -- Base URL of the server that last served this storage, without a trailing slash. NULL: none recorded yet.
    public_url text,
    -- When an operator declared it lost, or it was found empty and without a server. Opening it again clears this.
    forgotten_at timestamp with time zone,
    CONSTRAINT storages_pkey PRIMARY KEY (storage_id),
    CONSTRAINT storages_public_url_check CHECK (public_url <> ''::text)
);
CREATE TRIGGER storages_added AFTER INSERT ON storages FOR EACH ROW EXECUTE FUNCTION surehook_notify_schedule();
CREATE TRIGGER storages_forgotten AFTER UPDATE OF forgotten_at ON storages FOR EACH ROW
    WHEN (new.forgotten_at IS NOT NULL) EXECUTE FUNCTION surehook_notify_schedule();

-- The identity and state of the installation as a whole.
CREATE TABLE surehook_installation (
    -- Limits the table to one row.
    singleton boolean NOT NULL DEFAULT true,
    -- Random. Also stored in each data directory.
    installation_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- Each active server increases it, and then stores it in its data directory. A higher value there reveals lost
    -- commits.
    generation bigint NOT NULL DEFAULT 0,
    -- When a server last found that commits were lost. NULL after an operator has dealt with it.
    rewound_at timestamp with time zone,
    -- Set by restore --paused. Servers and workers then contact nobody.
    is_paused boolean NOT NULL DEFAULT false,
    -- Random for each pause, and kept after it. It distinguishes a copy from its original.
    pause_id uuid,
    -- When restore --resume last ran. NULL if it has not run since the last pause.
    resumed_at timestamp with time zone,
    -- When the first migration was applied.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT surehook_installation_pkey PRIMARY KEY (singleton),
    CONSTRAINT surehook_installation_generation_check CHECK (generation >= 0),
    CONSTRAINT surehook_installation_singleton_check CHECK (singleton)
) WITH (fillfactor=50);

-- The permissions of non-admin tokens.
CREATE TABLE token_grants (
    -- The token.
    token_id uuid NOT NULL,
    -- read, or push (which includes read).
    access text NOT NULL,
    -- A repository name, GROUP/* or *.
    repository text NOT NULL,
    -- The repository that last came under this grant by taking over its name. The grant does not follow that repository
    -- when it is renamed.
    inherited_by uuid,
    CONSTRAINT token_grants_pkey PRIMARY KEY (token_id, access, repository),
    CONSTRAINT token_grants_token_id_fkey FOREIGN KEY (token_id) REFERENCES tokens(token_id) ON DELETE CASCADE,
    CONSTRAINT token_grants_access_check CHECK (access = ANY (ARRAY['read'::text, 'push'::text])),
    CONSTRAINT token_grants_repository_check CHECK (repository <> ''::text)
);

-- The repositories whose commit statuses a token may report.
CREATE TABLE token_status_grants (
    -- The token.
    token_id uuid NOT NULL,
    -- A repository name, GROUP/* or *.
    repository text NOT NULL,
    -- As in token_grants.
    inherited_by uuid,
    CONSTRAINT token_status_grants_pkey PRIMARY KEY (token_id, repository),
    CONSTRAINT token_status_grants_token_id_fkey FOREIGN KEY (token_id) REFERENCES tokens(token_id) ON DELETE CASCADE,
    CONSTRAINT token_status_grants_repository_check CHECK (repository <> ''::text)
);

-- Access tokens. Each has 256 random bits, and only its hash is stored.
CREATE TABLE tokens (
    -- Identifies the token in lists and logs.
    token_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- SHA-256 of the token.
    token_hash bytea NOT NULL,
    -- A description, also shown as the pusher.
    note text,
    -- Whether the token has all permissions.
    is_admin boolean NOT NULL DEFAULT false,
    -- When the token was created.
    created_at timestamp with time zone NOT NULL DEFAULT now(),
    -- When the token was last used. Updated at most once a minute.
    last_used_at timestamp with time zone,
    -- When the token was revoked. NULL if it was not.
    revoked_at timestamp with time zone,
    -- The token is rejected from this time on. Null: it never expires.
    expires_at timestamp with time zone,
    -- When a token that has an expiry was last offered for a push, also after that expiry. Updated at most once a
    -- minute.
    last_push_at timestamp with time zone,
    -- The token can only read the endpoints with this endpoints.owner, and their deliveries. NULL for other tokens.
    owner text,
    CONSTRAINT tokens_pkey PRIMARY KEY (token_id),
    CONSTRAINT tokens_token_hash_key UNIQUE (token_hash),
    CONSTRAINT tokens_owner_check CHECK (owner IS NULL OR owner <> ''::text AND NOT is_admin),
    CONSTRAINT tokens_token_hash_check CHECK (octet_length(token_hash) = 32)
);
CREATE INDEX tokens_by_owner ON tokens (owner) WHERE owner IS NOT NULL;

-- Internal. The default branches and pull requests that the check of an endpoint has found without a build or its
-- result. They have no event and no delivery.
CREATE TABLE unbuilt_heads (
    -- The endpoint.
    endpoint_id uuid NOT NULL,
    -- The repository.
    repository_id uuid NOT NULL,
    -- The number of the pull request, or 0 for the default branch.
    pull_request bigint NOT NULL,
    -- Random. Alerts and dismissals use it in place of the id of an event.
    head_id uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The full name of the ref, in UTF-8.
    ref bytea NOT NULL,
    -- The commit that the ref had at the check.
    head_sha text COLLATE "C" NOT NULL,
    -- The commit that lacks its build: the head, or one beneath commits that need none.
    commit_sha text COLLATE "C" NOT NULL,
    -- The title of that commit, or of the pull request.
    title text NOT NULL,
    -- The committer, or the author of the pull request. Empty if unknown.
    author text NOT NULL,
    -- Its page in the forge.
    url text,
    -- Whether it is a pull request from a fork.
    is_from_fork boolean NOT NULL,
    -- A context that has built such heads, or the one that is pending.
    usual_context text NOT NULL,
    -- Whether a recognized CI server usually builds such heads, so that the statuses of other services are no build.
    has_usual_ci boolean NOT NULL,
    -- For a recent head, the latest time at which it can have been pushed. For an older one, the time of its commit or
    -- last change.
    pushed_at timestamp with time zone NOT NULL,
    -- Whether it opens an alert while it is missing. False if its deadline had passed at the check.
    may_alert boolean NOT NULL,
    -- As in expected_builds.
    state text NOT NULL,
    -- The time of the status that decides the state. NULL without one.
    started_at timestamp with time zone,
    -- That status, for messages. It may have expired.
    deciding_status_id bigint,
    -- Why surehook dismissed it, as in build_endings. NULL if an operator did.
    ending text,
    -- When its last read started.
    checked_at timestamp with time zone NOT NULL DEFAULT now(),
    CONSTRAINT unbuilt_heads_pkey PRIMARY KEY (endpoint_id, repository_id, pull_request),
    CONSTRAINT unbuilt_heads_head_id_key UNIQUE (head_id),
    CONSTRAINT unbuilt_heads_repository_id_fkey FOREIGN KEY (repository_id) REFERENCES repositories(repository_id),
    CONSTRAINT unbuilt_heads_state_check CHECK (state = ANY (ARRAY['expected'::text, 'running'::text, 'finished'::text,
        'missing'::text, 'dismissed'::text]))
);

-- Directories whose bare repositories are imported automatically.
CREATE TABLE watches (
    -- Random. The subject of its storage_unavailable alert.
    watch_id uuid NOT NULL,
    -- The storage whose server watches the directory.
    storage_id uuid NOT NULL,
    -- The canonical path, as bytes.
    path bytea NOT NULL,
    -- The group that contains its repositories. NULL: none.
    prefix text,
    -- Globs of relative paths, without .git, that are not watched.
    exclude text[] NOT NULL,
    -- Whether refs other than branches and tags are captured.
    all_refs boolean NOT NULL,
    -- The base URL of the forge, as configured.
    url text,
    -- The start of each SSH clone URL, ending in a colon or slash.
    ssh_url text,
    -- The first base URL that a hook reported. Applies to repositories that have not reported one.
    detected_url text,
    -- Why the directory, or a volume below it, cannot be read. NULL: it is available.
    unavailable_reason text,
    -- An object that maps each path that cannot be watched to the reason.
    skipped jsonb NOT NULL DEFAULT '{}'::jsonb,
    -- When watching began, by the clock of its node, because it is compared with file times.
    created_at timestamp with time zone NOT NULL,
    -- The absolute path that the operator gave, if it has a symbolic link. path changes when it leads elsewhere.
    typed_path bytea,
    -- The server has tested whether it can write there. A command resets it to request a test.
    is_tested boolean NOT NULL DEFAULT false,
    -- Why the latest test failed. NULL if it passed, or if there was none.
    write_error text,
    -- The cause code of write_error.
    write_cause text,
    CONSTRAINT watches_pkey PRIMARY KEY (watch_id),
    CONSTRAINT watches_storage_id_fkey FOREIGN KEY (storage_id) REFERENCES storages(storage_id),
    CONSTRAINT watches_storage_id_path_key UNIQUE (storage_id, path),
    CONSTRAINT watches_detected_url_check CHECK (detected_url <> ''::text),
    CONSTRAINT watches_prefix_check CHECK (prefix <> ''::text),
    CONSTRAINT watches_ssh_url_check CHECK (ssh_url <> ''::text),
    CONSTRAINT watches_url_check CHECK (url <> ''::text),
    CONSTRAINT watches_write_error_check CHECK (write_error <> ''::text)
);

-- Internal. Applies a change of expected_builds to seen_build_counts.
CREATE OR REPLACE FUNCTION surehook_count_seen_build()
 RETURNS trigger
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
AS $function$
DECLARE
    old_day date := OLD.delivered_at AT TIME ZONE 'UTC';
    remaining bigint;
BEGIN
    IF OLD.started_at IS NOT NULL THEN
        UPDATE seen_build_counts SET builds = builds - 1
         WHERE day = old_day AND endpoint_id = OLD.endpoint_id AND repository_id = OLD.repository_id
        RETURNING builds INTO remaining;
    END IF;
    IF remaining = 0 THEN
        DELETE FROM seen_build_counts
         WHERE day = old_day AND endpoint_id = OLD.endpoint_id AND repository_id = OLD.repository_id;
    END IF;
    IF NEW.started_at IS NOT NULL THEN
        INSERT INTO seen_build_counts AS c (day, endpoint_id, repository_id, builds)
        VALUES (NEW.delivered_at AT TIME ZONE 'UTC', NEW.endpoint_id, NEW.repository_id, 1)
            ON CONFLICT (day, endpoint_id, repository_id) DO UPDATE SET builds = c.builds + 1;
    END IF;
    RETURN NULL;
END $function$;

-- Internal. Sets may_have_failed from the statuses that are already stored.
CREATE OR REPLACE FUNCTION surehook_find_failure_of_build()
 RETURNS trigger
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
AS $function$
BEGIN
    NEW.may_have_failed := EXISTS (
        SELECT FROM commit_statuses
         WHERE repository_id = NEW.repository_id AND sha = ANY (ARRAY[NEW.commit_sha, NEW.decided_by])
           AND state IN ('failure', 'error'));
    RETURN NEW;
END $function$;

-- Internal. Sets may_have_failed for the builds of a new status.
CREATE OR REPLACE FUNCTION surehook_mark_builds_of_failure()
 RETURNS trigger
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
AS $function$
BEGIN
    -- Each alternative matches a partial index.
    UPDATE expected_builds SET may_have_failed = true
     WHERE repository_id = NEW.repository_id AND NOT may_have_failed
       AND (state = 'finished' AND commit_sha = NEW.sha
            OR state = 'finished' AND decided_by = NEW.sha
            OR state = 'dismissed' AND commit_sha = NEW.sha
            OR state IN ('expected', 'running', 'missing') AND commit_sha = NEW.sha);
    RETURN NULL;
END $function$;

-- Wakes the tasks that sleep until a stored time. Internal.
CREATE OR REPLACE FUNCTION surehook_notify_schedule()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    NOTIFY surehook_schedule;
    RETURN NULL;
END $function$;

-- Records that a process of a release checks for alerts.
CREATE OR REPLACE FUNCTION surehook_record_alert_monitor()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    INSERT INTO alert_monitors AS m (release, due_at) VALUES (NEW.release, NEW.due_at)
        ON CONFLICT (release) DO UPDATE SET checked_at = now(), due_at = excluded.due_at
     WHERE abs(extract(epoch FROM excluded.due_at - m.due_at)) > 5;
    RETURN NEW;
END $function$;

-- The code of a message that a release up to 0.3.0 stored without one. Internal.
CREATE OR REPLACE FUNCTION surehook_released_reason_code(message text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT CASE WHEN starts_with(message, 'its capture is suspended after') THEN 'capture_suspended'
                WHEN message = 'the mirror is in use by another fetch, a backup or maintenance' THEN 'mirror_locked' END
$function$;

-- Unused.
CREATE OR REPLACE FUNCTION surehook_skip_further_build_alert()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    IF EXISTS (SELECT FROM alerts WHERE kind = NEW.kind AND subject = split_part(NEW.subject, ':', 1)
                                    AND resolved_at IS NULL AND cause IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $function$;

-- Internal. Starts the wait of a remote at a webhook, and ends it at a successful fetch.
CREATE OR REPLACE FUNCTION surehook_track_waiting_push()
 RETURNS trigger
 LANGUAGE plpgsql
AS $function$
BEGIN
    IF NEW.paused THEN
        NEW.waiting_since := NULL;
        NEW.is_poll_slow := false;
    ELSIF NEW.signals > OLD.signals AND NEW.last_hook_at IS DISTINCT FROM OLD.last_hook_at THEN
        NEW.waiting_since := coalesce(OLD.waiting_since, now());
    ELSIF NEW.last_poll_at > OLD.last_poll_at THEN
        NEW.is_poll_slow := false;
        IF OLD.waiting_since IS NOT NULL AND (NEW.problem IS NULL OR NEW.problem = 'refs_missing') THEN
            -- The remaining signals arrived during this poll.
            NEW.waiting_since := CASE WHEN NEW.signals > 0 THEN now() END;
        END IF;
    END IF;
    RETURN NEW;
END $function$;

-- =====================================================================================================================
-- Component: surehook_server
-- =====================================================================================================================
-- Migrations, in application order:
--   1. crates/surehook-store/migrations/20261226_search.sql
--   2. crates/surehook-store/migrations/20261226_remote_encryption.sql
--   3. crates/surehook-store/migrations/20261230_forge_encryption.sql
--   4. crates/surehook-store/migrations/20261231_forge_name_case.sql
--   5. crates/surehook-store/migrations/20270103_event_type_index.sql
--   6. crates/surehook-store/migrations/m0126_unique_numbers.sql
--   7. crates/surehook-store/migrations/m0142_commit_search.sql
--   8. crates/surehook-store/migrations/m0162_old_misses.sql
--   9. crates/surehook-store/migrations/m0163_lost_history.sql

-- Pushes with their indexed fields. An application's own events that name a ref are indexed by commit only. Internal.
CREATE VIEW surehook_push_events AS
SELECT event_id, event_type, aggregate_id COLLATE "C" AS aggregate_id, created_at, payload,
       surehook_push_field(payload, 'ref') COLLATE "C" AS ref,
       (aggregate_id || ' ' || surehook_push_field(payload, 'ref')) COLLATE "C" AS repository_ref,
       lpad(surehook_push_field(payload, 'sequence'), 19, '0') COLLATE "C" AS padded_sequence,
       surehook_push_commits(payload, 7) COLLATE "C" AS short_commits
  FROM outbox_events
 WHERE event_type = 'RepositoryPushed' OR position('"refs/' IN payload) > 0;

-- Internal. Sets expected_builds.ref_class.
CREATE OR REPLACE FUNCTION surehook_classify_missing_build()
 RETURNS trigger
 LANGUAGE plpgsql
 SET enable_seqscan TO 'off'
AS $function$
BEGIN
    NEW.ref_class := coalesce(
        (SELECT outbox_ref_class(event_type, payload) FROM outbox_events WHERE event_id = NEW.event_id LIMIT 1),
        -- Only the event names the default branch.
        CASE WHEN position('refs/tags/' IN NEW.ref) = 1 THEN 'tags'
             WHEN NEW.ref IN ('refs/heads/main', 'refs/heads/master') THEN 'default_branch'
             ELSE 'other' END);
    RETURN NEW;
END $function$;

-- Whether a name is in the organization of a forge connection, and no other kind of repository has it. Internal.
CREATE OR REPLACE FUNCTION surehook_is_forge_name(repository_name text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
BEGIN
    -- A program can enqueue its own events with privileges on the outbox's tables alone.
    IF NOT (has_table_privilege('forges', 'SELECT') AND has_table_privilege('remotes', 'SELECT')
            AND has_table_privilege('repositories', 'SELECT')) THEN
        RETURN false;
    END IF;
    -- If two forges have an organization of this name, its case may be all that separates their endpoints.
    IF (SELECT count(DISTINCT f.url) FROM forges AS f
         WHERE starts_with(lower($1 COLLATE "C"), lower(f.org COLLATE "C") || '/')) <> 1 THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
         WHERE r.name = $1 AND r.state NOT IN ('deleted', 'detached') AND m.connection_id IS NULL);
END $function$;

-- The leading digits of the commit ids in a push payload. Empty or NULL if the payload is not valid. Internal.
CREATE OR REPLACE FUNCTION surehook_push_commits(payload bytea, digits integer)
 RETURNS text[]
 LANGUAGE plpgsql
 IMMUTABLE STRICT COST 2000
AS $function$
DECLARE
    -- Each use of the argument would decompress a large payload again.
    bytes bytea := payload || ''::bytea;
    push jsonb;
    ids text[];
BEGIN
    -- JSON can also spell a letter of these keys as an escape sequence.
    IF position('"after"' IN bytes) = 0 AND position('"head_commit"' IN bytes) = 0 AND position('"commits"' IN bytes) = 0
       AND position(E'\\\\u00' IN bytes) = 0 THEN
        RETURN '{}';
    END IF;
    BEGIN
        push := replace(convert_from(bytes, getdatabaseencoding()), E'\\u0000', E'\\u0001')::jsonb;
        ids := ARRAY[left(push ->> 'after', digits), left(push #>> '{head_commit,id}', digits)];
        IF jsonb_typeof(push -> 'commits') = 'array' THEN
            FOR i IN 0 .. jsonb_array_length(push -> 'commits') - 1 LOOP
                ids := ids || left(push #>> ARRAY['commits', i::text, 'id'], digits);
            END LOOP;
        END IF;
        RETURN array_remove(ids, NULL);
    EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
        RETURN NULL;
    END;
END $function$;

-- The first 500 characters of the ref or sequence of a push payload. NULL if the payload is not valid. Internal.
CREATE OR REPLACE FUNCTION surehook_push_field(payload bytea, name text)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE STRICT COST 1000
AS $function$
DECLARE
    header_end integer := position(',"before":' IN payload);
BEGIN
    -- In a captured push these fields precede the commits, which need not be parsed.
    IF header_end > 0 AND substr(payload, 1, 44) = '{"event_type":"RepositoryPushed","event_id":' THEN
        payload := substr(payload, 1, header_end - 1) || '}'::bytea;
    END IF;
    RETURN left(replace(convert_from(payload, getdatabaseencoding()), E'\\u0000', E'\\u0001')::json ->> name, 500);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $function$;

-- =====================================================================================================================
-- Component: inbox
-- =====================================================================================================================
-- Migrations, in application order:
--   1. crates/surehook-receiver/migrations/20261202_inbox.sql
--   2. crates/surehook-receiver/migrations/20261226_inbox_comments.sql
--   3. crates/surehook-receiver/migrations/20261226_inbox_pruning.sql
--   4. crates/surehook-receiver/migrations/20261229_inbox_reports.sql

-- Accepted webhooks and their builds. Builds of one repository run sequentially, in order of arrival.
CREATE TABLE inbox_builds (
    -- The build number.
    build_id bigint NOT NULL GENERATED ALWAYS AS IDENTITY,
    -- X-Webhook-Id, the idempotency key. Unique, so a duplicate starts no build.
    webhook_id text NOT NULL,
    -- SHA-256 of the body, to detect a duplicate whose content differs.
    body_hash bytea NOT NULL,
    -- The request body, which the command reads from standard input.
    payload bytea NOT NULL,
    -- The event id in the body, if any.
    event_id text,
    -- Builds with the same key run sequentially. The repository's id, otherwise its name, otherwise empty.
    repository_key text NOT NULL,
    -- The repository's name, for display.
    repository text,
    -- The updated ref, as written in the body.
    ref text NOT NULL,
    -- Object id before the push; zeros if the ref is new.
    before_sha text NOT NULL,
    -- Object id after the push; zeros if the ref was deleted.
    after_sha text NOT NULL,
    -- The head commit, if the body names one.
    commit_sha text,
    -- When the delivery was recorded.
    received_at timestamp with time zone NOT NULL DEFAULT now(),
    -- queued, running, finished (successfully or not) or lost (every runner exited without a result; not retried).
    state text NOT NULL DEFAULT 'queued'::text,
    -- A random key in the build's environment and result file, which ties its processes and result to this row.
    run_key uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The number of starts. Above 1 if a runner exited without a result.
    attempt integer NOT NULL DEFAULT 0,
    -- The receiver that runs the build. Its id is stored in its data directory.
    receiver_id uuid,
    -- The absolute path of the build directory (log, result and lock) on that receiver's host, as bytes.
    folder bytea,
    -- When the newest attempt began.
    started_at timestamp with time zone,
    -- When it ended.
    finished_at timestamp with time zone,
    -- How long the command ran, by the monotonic clock of its machine, in milliseconds.
    duration_ms bigint,
    -- Exit code of the command; 0 is success.
    exit_code integer,
    -- The signal that ended the command, if one did.
    exit_signal integer,
    -- Whether the command was killed for exceeding its timeout.
    timed_out boolean NOT NULL DEFAULT false,
    -- An explanation of the outcome.
    note text,
    -- When the build's directory and payload were deleted.
    pruned_at timestamp with time zone,
    CONSTRAINT inbox_builds_pkey PRIMARY KEY (build_id),
    CONSTRAINT inbox_builds_run_key_key UNIQUE (run_key),
    CONSTRAINT inbox_builds_webhook_id_key UNIQUE (webhook_id),
    CONSTRAINT inbox_builds_after_sha_check CHECK (after_sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'::text),
    CONSTRAINT inbox_builds_attempt_check CHECK (attempt >= 0),
    CONSTRAINT inbox_builds_before_sha_check CHECK (before_sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'::text),
    CONSTRAINT inbox_builds_body_hash_check CHECK (octet_length(body_hash) = 32),
    CONSTRAINT inbox_builds_check CHECK (finished_at >= started_at),
    CONSTRAINT inbox_builds_commit_sha_check CHECK (commit_sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'::text),
    CONSTRAINT inbox_builds_duration_ms_check CHECK (duration_ms >= 0),
    CONSTRAINT inbox_builds_ended CHECK ((finished_at IS NOT NULL) = (state = ANY (ARRAY['finished'::text,
        'lost'::text]))),
    CONSTRAINT inbox_builds_event_id_check CHECK (octet_length(event_id) <= 200),
    CONSTRAINT inbox_builds_exit_signal_check CHECK (exit_signal > 0),
    CONSTRAINT inbox_builds_lost CHECK (state <> 'lost'::text OR note IS NOT NULL),
    CONSTRAINT inbox_builds_outcome CHECK (
CASE
    WHEN state = 'finished'::text THEN num_nonnulls(exit_code,
        exit_signal) = 1 AND duration_ms IS NOT NULL
    ELSE num_nonnulls(exit_code, exit_signal, duration_ms) = 0
        AND NOT timed_out
END),
    CONSTRAINT inbox_builds_started CHECK (
CASE
    WHEN state = 'queued'::text THEN attempt = 0
        AND num_nonnulls(receiver_id, folder, started_at) = 0
    ELSE attempt >= 1 AND num_nulls(receiver_id, folder,
        started_at) = 0
END),
    CONSTRAINT inbox_builds_state_check CHECK (state = ANY (ARRAY['queued'::text, 'running'::text, 'finished'::text,
        'lost'::text])),
    CONSTRAINT inbox_builds_webhook_id_check CHECK (octet_length(webhook_id) >= 1 AND octet_length(webhook_id) <= 200)
);
CREATE INDEX inbox_builds_open ON inbox_builds (repository_key, build_id) INCLUDE (state)
    WHERE state = ANY (ARRAY['queued'::text, 'running'::text]);
CREATE INDEX inbox_builds_prunable ON inbox_builds (receiver_id, build_id) WHERE finished_at IS NOT NULL
    AND pruned_at IS NULL;
CREATE INDEX inbox_builds_running ON inbox_builds (receiver_id, build_id) WHERE state = 'running'::text;

-- Builds whose state is reported as a commit status.
CREATE TABLE inbox_reports (
    build_id bigint NOT NULL,
    -- The secret in the link to the build's log.
    log_key uuid NOT NULL DEFAULT gen_random_uuid(),
    -- The last state of the build that the status API accepted.
    reported_state text,
    -- The earliest time for the next request. Null once the result is reported or the report is abandoned.
    due_at timestamp with time zone DEFAULT now(),
    -- Consecutive failed requests.
    failures integer NOT NULL DEFAULT 0,
    -- The time of the first of those failures.
    failing_since timestamp with time zone,
    -- The reason for the last of those failures.
    error text,
    CONSTRAINT inbox_reports_pkey PRIMARY KEY (build_id),
    CONSTRAINT inbox_reports_build_id_fkey FOREIGN KEY (build_id) REFERENCES inbox_builds(build_id) ON DELETE CASCADE,
    CONSTRAINT inbox_reports_failing CHECK ((failures = 0) = (error IS NULL)
        AND (failures = 0) = (failing_since IS NULL)),
    CONSTRAINT inbox_reports_failures_check CHECK (failures >= 0),
    CONSTRAINT inbox_reports_reported_state_check CHECK (reported_state = ANY (ARRAY['queued'::text, 'running'::text,
        'finished'::text, 'lost'::text]))
);
CREATE INDEX inbox_reports_open ON inbox_reports (due_at) WHERE due_at IS NOT NULL;
