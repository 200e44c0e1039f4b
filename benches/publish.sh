#!/bin/bash
# Compares the producer throughput of outbox_publish and outbox_enqueue with a plain INSERT of the same 1.5 KB of JSON.
#
# Usage: benches/publish.sh [SUREHOOK_BINARY]
#
# Creates and drops a database on the server that the PG* variables name. Needs psql and pgbench.
# CLIENTS (16) and DURATION_S (10) set the load. The endpoint is paused, so the worker fans out but sends nothing.
set -euo pipefail

surehook=${1:-target/release/surehook}
database=surehook_publish_$$
directory=$(mktemp -d)
options=(--data "$directory" --database-url "postgres:///$database")
worker=

stop_worker() {
    if [[ $worker ]]; then
        kill "$worker"
        wait "$worker" || true
        worker=
    fi
}

clean_up() {
    stop_worker || true
    dropdb --force --if-exists "$database"
    rm -rf "$directory"
}

sql() {
    psql -XAtq -v ON_ERROR_STOP=1 -d "$database" -c "$1"
}

# Prints the transactions per second of statement $2 over $1 aggregates.
rate() {
    printf '\\set key random(1, %s)\nBEGIN;\n%s;\nCOMMIT;\n' "$1" "$2" >"$directory/script"
    pgbench -n -M prepared -c "${CLIENTS:-16}" -j 2 -T "${DURATION_S:-10}" -D "body=$body" -f "$directory/script" "$database" |
        awk '$1 == "tps" { print $3 }'
}

# Prints the row named $1 for rate $2, and resets the tables.
report() {
    awk -v name="$1" -v rate="$2" -v baseline="$baseline" -v aggregates="$aggregates" \
        -v staged="$(sql 'SELECT count(*) FROM outbox_staged_events')" \
        'BEGIN { printf "| %s | %d | %.0f | %.2f | %d |\n", name, aggregates, rate, rate / baseline, staged }'
    stop_worker
    sql 'TRUNCATE plain, outbox_staged_events, outbox_events, outbox_deliveries, outbox_lanes, outbox_lane_keys; CHECKPOINT'
}

trap clean_up EXIT
createdb "$database"
"$surehook" "${options[@]}" migrate >&2
sql "INSERT INTO endpoints (name, url, secret, state) VALUES ('sink', 'http://sink.invalid/', 'unused', 'paused');
     CREATE TABLE plain (id bigserial PRIMARY KEY, event_type text, aggregate_id text, payload jsonb, created_at timestamptz DEFAULT now())"
body=$(sql "SELECT jsonb_object_agg('field_' || n, md5(n::text)) FROM generate_series(1, 31) AS n")

echo '| Statement | Aggregates | Transactions/s | Ratio to INSERT | Staged at the end |'
echo '|---|---|---|---|---|'
for aggregates in 1000 1; do
    baseline=$(rate "$aggregates" "INSERT INTO plain (event_type, aggregate_id, payload) VALUES ('T', :key, :body)")
    report INSERT "$baseline"
    result=$(rate "$aggregates" "SELECT outbox_publish('T', :key, :body)")
    report outbox_publish "$result"
    "$surehook" "${options[@]}" worker --listen 127.0.0.1:0 >&2 &
    worker=$!
    until [[ $(sql 'SELECT count(*) FROM outbox_workers') != 0 ]]; do
        kill -0 "$worker"
        sleep 0.1
    done
    result=$(rate "$aggregates" "SELECT outbox_publish('T', :key, :body)")
    report 'outbox_publish, with fan-out' "$result"
    result=$(rate "$aggregates" "SELECT outbox_enqueue('T', :key, convert_to(:body, 'UTF8'))")
    report outbox_enqueue "$result"
done
