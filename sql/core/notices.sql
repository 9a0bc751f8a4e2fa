-- The option on_dead: a notice of each new dead letter is sent to another queue, in the same transaction.

-- vtq._send_dead_letter_notices: sends notices of new dead letters to the queue that on_dead names.
--   queue    queue name
--   msg_ids  the dead letters, which have just been written
--   on_dead  the option on_dead of the queue, not null; see vtq._check_on_dead
--   writes   the queue that on_dead names
-- A message must reach the dead letters even if its notice cannot be sent, so a failure here is only a WARNING.
CREATE OR REPLACE FUNCTION vtq._send_dead_letter_notices(queue text, msg_ids bigint[], on_dead jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    to_queue text := vtq._notice_queue(on_dead);
BEGIN
    PERFORM vtq._send_notices(queue, msg_ids, on_dead);
    IF NOT vtq._reserve_subtransactions() THEN
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    END IF;
EXCEPTION WHEN SQLSTATE 'VT999' THEN
    PERFORM vtq._send_notices(queue, msg_ids, on_dead);
WHEN OTHERS THEN
    -- After a deadlock or a serialization failure, the caller must repeat the whole transaction.
    IF SQLSTATE ~ '^40' THEN
        RAISE;
    END IF;
    RAISE WARNING 'queue "%" cannot send an on_dead notice to queue "%" for %: %', queue, to_queue,
        vtq._number(cardinality(msg_ids), 'message'), SQLERRM
        USING ERRCODE = 'VT004', HINT = format('To turn notices off, run: SELECT vtq.set_queue(%L, ''{"on_dead": null}'');', queue);
END;
$$;

-- vtq._send_notices: the work of vtq._send_dead_letter_notices, without its error handling.
CREATE OR REPLACE FUNCTION vtq._send_notices(queue text, msg_ids bigint[], on_dead jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    to_queue text := vtq._lock_current_name(vtq._notice_queue(on_dead));
    every interval := vtq._seconds('every', on_dead -> 'every', '1 s', '365 days');
    notices jsonb[];
    notice jsonb;
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(vtq._notice($2, d.msg_id, d.headers -> 'vtq_dead_letter') ORDER BY d.msg_id)
        FROM vtq.%I AS d WHERE d.msg_id = ANY ($1)
    $sql$, queue || '_dlq') INTO notices USING msg_ids, queue;
    IF every IS NULL THEN
        PERFORM vtq.send_batch(to_queue, notices);
        RETURN;
    END IF;
    FOR notice IN
        SELECT DISTINCT ON (n.notice ->> 'cause') n.notice FROM unnest(notices) AS n (notice) ORDER BY n.notice ->> 'cause'
    LOOP
        -- unique_for suppresses further notices of the same cause for this long after the first was handled.
        PERFORM vtq.send(
            to_queue, notice, unique_key => vtq._local_key(format('%s %s', queue, notice ->> 'cause')), unique_for => every,
            on_conflict => 'skip'
        );
    END LOOP;
END;
$$;

-- vtq._notice: the payload of a notice. It omits the dead letter's payload, which may be large or secret.
--   queue, msg_id   the dead letter
--   block           its vtq_dead_letter
CREATE OR REPLACE FUNCTION vtq._notice(queue text, msg_id bigint, block jsonb)
RETURNS jsonb
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
        'queue', $1, 'msg_id', $2, 'reason', $3 ->> 'reason', 'cause', $3 ->> 'cause', 'attempts', $3 -> 'attempts',
        'error_class', $3 ->> 'error_class', 'error_code', $3 ->> 'error_code', 'error_message', $3 ->> 'error_message',
        'dead_lettered_at', $3 ->> 'dead_lettered_at', 'explain', format('vtq explain %s/%s', $1, $2)
    ))
$$;

-- vtq._notice_queue: the queue that an option on_dead names; null for none.
--   on_dead  as in vtq._check_on_dead
CREATE OR REPLACE FUNCTION vtq._notice_queue(on_dead jsonb)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(on_dead ->> 'queue', on_dead #>> '{}')
$$;
