-- The options on_dead and on_redrive: a notice of each new or retried dead letter is sent to another queue, in the same transaction.

-- vtq._send_dead_letter_notices: sends notices of dead letters to the queue that an option names.
--   queue    queue name
--   msg_ids  the dead letters, which have just been written, or are about to be removed
--   on_dead  the option's value, not null; see vtq._check_notice_option and vtq._send_redrive_notices_v2
--   writes   the queue that on_dead names
-- A message must reach the dead letters even if its notice cannot be sent, so a failure here is only a WARNING.
CREATE OR REPLACE FUNCTION vtq._send_dead_letter_notices(queue text, msg_ids bigint[], on_dead jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    to_queue text := vtq._notice_queue(on_dead);
    option text := CASE WHEN on_dead -> 'new_ids' IS NULL THEN 'on_dead' ELSE 'on_redrive' END;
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
    RAISE WARNING 'queue "%" cannot send an % notice to queue "%" for %: %', queue, option, to_queue,
        vtq._number(cardinality(msg_ids), 'message'), SQLERRM
        USING ERRCODE = 'VT004', HINT = format('To turn notices off, run: SELECT vtq.set_queue(%L, ''{"%s": null}'');', queue, option);
END;
$$;

-- vtq._send_notices: the work of vtq._send_dead_letter_notices, without its error handling.
CREATE OR REPLACE FUNCTION vtq._send_notices(queue text, msg_ids bigint[], on_dead jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    to_queue text := vtq._lock_current_name(vtq._notice_queue(on_dead));
    receiver CONSTANT regclass := to_regclass(format('vtq.%I', to_queue));
    every interval := vtq._seconds('every', on_dead -> 'every', '1 s', '365 days');
    notices jsonb[];
    notice jsonb;
BEGIN
    IF NOT (has_table_privilege(receiver, 'INSERT') AND has_table_privilege(receiver, 'UPDATE')) THEN
        PERFORM vtq._notices_as_owner(queue, msg_ids, on_dead);
        RETURN;
    END IF;
    EXECUTE format($sql$
        SELECT array_agg(vtq._complete_notice($3, vtq._notice($2, d.msg_id, d.headers -> 'vtq_dead_letter')) ORDER BY d.msg_id)
        FROM vtq.%I AS d WHERE d.msg_id = ANY ($1)
    $sql$, queue || '_dlq') INTO notices USING msg_ids, queue, on_dead;
    IF every IS NULL THEN
        PERFORM vtq.send_batch(to_queue, notices);
        RETURN;
    END IF;
    FOR notice IN
        SELECT DISTINCT ON (n.notice ->> 'cause') n.notice FROM unnest(notices) AS n (notice) ORDER BY n.notice ->> 'cause'
    LOOP
        -- unique_for suppresses further notices of the same cause for this long after the first was handled.
        PERFORM vtq.send(
            to_queue, notice, unique_key => vtq._local_key(format('%s %s%s', queue, notice ->> 'cause', ' ' || (notice ->> 'event'))),
            unique_for => every, on_conflict => 'skip'
        );
    END LOOP;
END;
$$;

-- vtq._notices_as_owner: runs vtq._send_notices for a role that may write a queue's dead letters, but not its queue for notices.
--   given    on_dead of vtq._send_notices. Only its description of a retry is used, so the caller cannot choose the receiver
--   raises   42501 for any other role; as vtq._lock_as_owner
CREATE OR REPLACE FUNCTION vtq._notices_as_owner(queue text, msg_ids bigint[], given jsonb)
RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    is_retry CONSTANT boolean := given -> 'new_ids' IS NOT NULL;
    option jsonb := nullif((vtq._setting(queue)).options -> CASE WHEN is_retry THEN 'on_redrive' ELSE 'on_dead' END, 'null');
    dead CONSTANT regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
BEGIN
    IF has_table_privilege(caller, dead, 'INSERT') IS NOT TRUE THEN
        RAISE EXCEPTION 'role "%" may not send the notices of queue "%": it has neither the grant work nor operate', caller, queue
            USING ERRCODE = '42501';
    ELSIF option IS NULL THEN
        RETURN;
    ELSIF jsonb_typeof(option) = 'string' THEN
        option := jsonb_build_object('queue', option);
    END IF;
    IF is_retry THEN
        option := option || jsonb_build_object('to_queue', given -> 'to_queue', 'new_ids', given -> 'new_ids', 'details', (
            SELECT coalesce(jsonb_object_agg(d.key, d.value), '{}') FROM jsonb_each(given -> 'details') AS d WHERE d.key IN ('retry', 'step', 'patched')
        ));
    END IF;
    PERFORM vtq._lock_as_owner(vtq._lock_current_name(vtq._notice_queue(option)));
    PERFORM vtq._check_no_foreign_code(queue, ARRAY[dead], '{}');
    PERFORM vtq._send_notices(queue, msg_ids, option);
END;
$$;

-- vtq._notice: the payload of a notice. It omits the dead letter's payload, which may be large or secret.
--   queue, msg_id   the dead letter
--   block           its vtq_dead_letter
CREATE OR REPLACE FUNCTION vtq._notice(queue text, msg_id bigint, block jsonb)
RETURNS jsonb
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
        'queue', $1, 'msg_id', $2, 'reason', $3 ->> 'reason', 'cause', $3 ->> 'cause', 'attempts', $3 -> 'attempts',
        'error_class', $3 ->> 'error_class', 'error_code', $3 ->> 'error_code', 'error_message', $3 ->> 'error_message',
        'dead_lettered_at', $3 ->> 'dead_lettered_at', 'explain', format('vtq explain %s/%s', $1, $2)
    ))
$$;

-- vtq._notice_queue: the queue that an option on_dead names; null for none.
--   on_dead  as in vtq._check_notice_option
CREATE OR REPLACE FUNCTION vtq._notice_queue(on_dead jsonb)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(on_dead ->> 'queue', on_dead #>> '{}')
$$;

-- vtq._notice_options: the options that name a queue for notices.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._notice_options()
RETURNS text[] LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT ARRAY['on_dead', 'on_redrive'] $$;

-- vtq._notice_queues: the queues that receive the notices of a queue with these options.
CREATE OR REPLACE FUNCTION vtq._notice_queues(options jsonb)
RETURNS TABLE (option text, to_queue text)
LANGUAGE sql
IMMUTABLE
ROWS 2
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT o.name, vtq._notice_queue(options -> o.name) FROM unnest(vtq._notice_options()) AS o (name) WHERE options -> o.name <> 'null'
$$;

-- vtq._send_redrive_notices_v2: sends notices of retried dead letters, if their queue has the option on_redrive.
--   old_ids, new_ids   the dead letters, which still exist, and their IDs in to_queue, paired by position
--   details  the keys that describe the retry, from vtq._redrive_details
--   writes   the queue that on_redrive names
CREATE OR REPLACE FUNCTION vtq._send_redrive_notices_v2(queue text, old_ids bigint[], to_queue text, new_ids bigint[], details jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    option jsonb := nullif((vtq._setting(queue)).options -> 'on_redrive', 'null');
BEGIN
    IF option IS NULL OR old_ids = '{}' THEN
        RETURN;
    ELSIF jsonb_typeof(option) = 'string' THEN
        option := jsonb_build_object('queue', option);
    END IF;
    PERFORM vtq._send_dead_letter_notices(queue, old_ids, option || jsonb_build_object(
        'to_queue', to_queue, 'details', details,
        'new_ids', (SELECT jsonb_object_agg(i.old_id, i.new_id) FROM unnest(old_ids, new_ids) AS i (old_id, new_id))
    ));
END;
$$;

-- vtq._complete_notice: adds the keys of a retry, and those for chat services, to a notice, and cuts its URLs.
--   option   as on_dead in vtq._send_dead_letter_notices
-- Slack shows "text", and Discord shows "content", which may have 2000 characters. An error may quote a stranger's input.
-- So it stays inside a code block, and loses the characters that begin a mention.
CREATE OR REPLACE FUNCTION vtq._complete_notice(option jsonb, notice jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    new_id CONSTANT jsonb := option -> 'new_ids' -> (notice ->> 'msg_id');
    field text;
    error text;
    action text;
    content text;
BEGIN
    IF new_id IS NOT NULL THEN
        notice := notice || coalesce(option -> 'details', '{}') || jsonb_build_object(
            'event', 'redriven', 'to_queue', option -> 'to_queue', 'new_msg_id', new_id, 'redriven_at', vtq._iso(clock_timestamp()),
            'explain', format('vtq explain %s/%s', option ->> 'to_queue', new_id)
        );
    END IF;
    FOR field, error IN SELECT n.key, n.value #>> '{}' FROM jsonb_each(notice) AS n WHERE jsonb_typeof(n.value) = 'string' LOOP
        notice := notice || jsonb_build_object(field, vtq._cut_urls(error));
    END LOOP;
    IF option -> 'chat' IS DISTINCT FROM 'true' THEN
        RETURN notice;
    END IF;
    error := concat_ws(': ', notice ->> 'reason', notice ->> 'error_class', notice ->> 'error_message');
    error := replace(replace(replace(left(error, 700), '@', '(at)'), '<!', '< !'), '`', chr(39));
    action := concat_ws(', ',
        CASE WHEN new_id IS NULL THEN 'dead-lettered' ELSE 'retried from the dead letters' END,
        CASE notice ->> 'retry'
            WHEN 'reopen' THEN 'with reopened steps'
            WHEN 'from_step' THEN 'from an earlier step'
            WHEN 'from_start' THEN 'from the start'
        END,
        CASE WHEN notice -> 'patched' = 'true' THEN 'with a changed payload' END
    );
    content := concat_ws(chr(10),
        format('Job `%s/%s` was %s. Details: `%s`', notice ->> 'queue', notice ->> 'msg_id', action, notice ->> 'explain'),
        '```', left(error, 500) || CASE WHEN length(error) > 500 THEN '...' ELSE '' END, '```'
    );
    RETURN notice || jsonb_build_object(
        'text', replace(replace(replace(content, '&', '&amp;'), '<', '&lt;'), '>', '&gt;'), 'content', content
    );
END;
$$;

-- vtq._cut_urls: cuts each URL in a text to its scheme, host and port, and removes every other query string.
-- Clients quote URLs in their errors, and a key can be in the password, the path or the query.
CREATE OR REPLACE FUNCTION vtq._cut_urls(quoted text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- JSON may escape a slash.
    slashes CONSTANT text := $re$(:\\*/\\*/)$re$;
    credentials CONSTANT text := $re$[^/?[:space:]]*@$re$;
    -- Digits that are followed by other text are the start of a password.
    host_and_port CONSTANT text := $re$((?:[[][[:xdigit:]:.]+[]]|[[:alnum:]_.-]*)(?::[0-9]{1,5}(?![[:alnum:]]))?)$re$;
    -- The punctuation at the end belongs to the sentence.
    rest CONSTANT text := $re$(?:[^[:space:]"<>]*[^][:space:]"<>'`),.;:])?$re$;
BEGIN
    quoted := regexp_replace(quoted, slashes || credentials, E'\\1', 'g');
    quoted := regexp_replace(quoted, slashes || host_and_port || rest, E'\\1\\2', 'g');
    -- Python's urllib3 quotes the path without the host.
    quoted := regexp_replace(quoted, '(url: /)' || rest, E'\\1', 'g');
    RETURN regexp_replace(quoted, '[?][^[:space:]=?]+=' || rest, '', 'g');
END;
$$;
