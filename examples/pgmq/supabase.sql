-- Supabase's schema pgmq_public, by which its Data API reaches queues, on vtq: run it once, after `vtq migrate --pgmq`.
-- Where Supabase's dashboard has made this schema already, it works as it is, and only the grants below are new.
-- The functions follow https://supabase.com/docs/guides/queues/api
CREATE SCHEMA IF NOT EXISTS pgmq_public;

CREATE OR REPLACE FUNCTION pgmq_public.send(queue_name text, message jsonb, sleep_seconds integer DEFAULT 0)
RETURNS SETOF bigint LANGUAGE sql SET search_path = ''
AS $$ SELECT * FROM pgmq.send($1, $2, $3) $$;

CREATE OR REPLACE FUNCTION pgmq_public.send_batch(queue_name text, messages jsonb[], sleep_seconds integer DEFAULT 0)
RETURNS SETOF bigint LANGUAGE sql SET search_path = ''
AS $$ SELECT * FROM pgmq.send_batch($1, $2, $3) $$;

CREATE OR REPLACE FUNCTION pgmq_public.read(queue_name text, sleep_seconds integer, n integer)
RETURNS SETOF pgmq.message_record LANGUAGE sql SET search_path = ''
AS $$ SELECT * FROM pgmq.read($1, $2, $3) $$;

CREATE OR REPLACE FUNCTION pgmq_public.pop(queue_name text)
RETURNS SETOF pgmq.message_record LANGUAGE sql SET search_path = ''
AS $$ SELECT * FROM pgmq.pop($1) $$;

CREATE OR REPLACE FUNCTION pgmq_public.archive(queue_name text, message_id bigint)
RETURNS boolean LANGUAGE sql SET search_path = ''
AS $$ SELECT pgmq.archive($1, $2) $$;

CREATE OR REPLACE FUNCTION pgmq_public.delete(queue_name text, message_id bigint)
RETURNS boolean LANGUAGE sql SET search_path = ''
AS $$ SELECT pgmq.delete($1, $2) $$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA pgmq_public FROM PUBLIC;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA pgmq_public TO anon, authenticated, service_role;
GRANT USAGE ON SCHEMA pgmq_public, pgmq TO anon, authenticated, service_role;

-- What service_role may do with each queue that is made from now on. The others get it queue by queue, with policies:
-- GRANT SELECT, INSERT, UPDATE, DELETE ON pgmq.q_orders TO authenticated;
-- GRANT SELECT, INSERT ON pgmq.a_orders TO authenticated;
-- ALTER TABLE pgmq.q_orders ENABLE ROW LEVEL SECURITY;
ALTER DEFAULT PRIVILEGES IN SCHEMA pgmq GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO service_role;
