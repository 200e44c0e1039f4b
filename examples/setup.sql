-- Run as an administrator, after `surehook migrate --schema surehook`.
CREATE ROLE shop LOGIN PASSWORD 'change-me';

CREATE TABLE public.orders (
    order_id text PRIMARY KEY,
    item     text NOT NULL
);
GRANT INSERT ON public.orders TO shop;

-- These are the only privileges that a producer needs, also for outbox_publish_json.
GRANT USAGE ON SCHEMA surehook TO shop;
GRANT EXECUTE ON FUNCTION surehook.outbox_publish TO shop;
