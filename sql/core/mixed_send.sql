-- The part of vtq.enqueue for many messages that each have their own queue, delay or other options, but no keys.

-- vtq._are_plain_descriptions: whether vtq._enqueue_plain can send the messages from a position on.
--   messages, defaults   as in vtq._enqueue_descriptions
CREATE OR REPLACE FUNCTION vtq._are_plain_descriptions(messages jsonb, defaults jsonb, first_place bigint)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    plain_keys CONSTANT text[] := '{queue,payload,kind,headers,delay,visible_at,priority,max_attempts,backoff,timeout,expires_at}';
BEGIN
    RETURN defaults - plain_keys = '{}' AND defaults #> '{headers,vtq_batch_id}' IS NULL AND NOT EXISTS (
        SELECT FROM jsonb_array_elements(messages) WITH ORDINALITY AS m (description, place)
        WHERE m.place >= first_place AND CASE
            WHEN jsonb_typeof(m.description) <> 'object' OR NOT m.description ? 'payload' THEN true
            ELSE m.description - plain_keys <> '{}' OR m.description #> '{headers,vtq_batch_id}' IS NOT NULL
        END
    );
END;
$$;

-- vtq._enqueue_plain: checks each message from a position on, and then sends them with one statement for each queue.
--   messages, defaults, returns, raises   as in vtq._enqueue_descriptions
CREATE OR REPLACE FUNCTION vtq._enqueue_plain(messages jsonb, defaults jsonb, first_place bigint)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    description jsonb;
    fields jsonb;
    subject text;
    o record;
    due record;
    m vtq._message;
    drafts vtq._message[] := '{}';
    queues text[] := '{}';
BEGIN
    defaults := defaults - 'payload';
    FOR description, place IN
        SELECT d.value, d.n FROM jsonb_array_elements(messages) WITH ORDINALITY AS d (value, n) WHERE d.n >= first_place
    LOOP
        fields := defaults || (description - 'payload');
        subject := 'message ' || place;
        m.headers := vtq._described_headers(fields, subject);
        IF NOT vtq._are_valid_headers(m.headers) THEN
            PERFORM vtq._check_headers(m.headers, place);
        END IF;
        o := vtq._described_options(fields, subject);
        due := vtq._check_send(o.queue, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at);
        m.message := description -> 'payload';
        m.enqueued_at := due.enqueued_at;
        m.ready_at := due.ready_at;
        m.priority := due.level;
        m.max_attempts := o.max_attempts;
        m.policy := o.policy;
        m.expires_at := o.expires_at;
        drafts := drafts || m;
        queues := queues || o.queue;
    END LOOP;
    RETURN QUERY
    SELECT first_place + s.n - 1, s.id, 'sent'
    FROM (
        SELECT u.queue, array_agg(u.n ORDER BY u.n) AS places, array_agg(u.draft ORDER BY u.n) AS drafts
        FROM (SELECT unnest(queues) AS queue, unnest(drafts) AS draft, generate_series(1, cardinality(queues)) AS n) AS u
        GROUP BY u.queue
        ORDER BY min(u.n)
    ) AS q
    CROSS JOIN LATERAL unnest(q.places, vtq._enqueue(q.queue, q.drafts, 'plain')) AS s (n, id)
    ORDER BY s.n;
END;
$$;
