DO $$
DECLARE
    worker_ct bigint;
    names text;
BEGIN
    IF to_regclass('vtq._worker') IS NULL THEN
        RETURN;
    END IF;
    SELECT count(*), array_to_string((array_agg(format('%s (vtq %s)', w.worker_id, w.version) ORDER BY w.worker_id))[:10], ', ')
    INTO worker_ct, names
    FROM vtq._worker AS w
    -- A SQL worker has no version number, so it never matches.
    WHERE string_to_array(substring(w.version, '^[0-9]+[.][0-9]+[.][0-9]+'), '.')::numeric[] < string_to_array('{oldest}', '.')::numeric[]
        -- This is the rule of vtq._worker_silence. The earliest schemas lack that function, and the column poll_interval.
        AND w.heartbeat_at > clock_timestamp() - interval '2 min'
            - coalesce(CASE WHEN w.in_flight = 0 THEN (to_jsonb(w) ->> 'poll_interval')::interval END, '0');
    IF worker_ct > 0 THEN
        RAISE 'cannot upgrade to {version} while workers older than {oldest} are running: %. %',
            names || CASE WHEN worker_ct > 10 THEN format(' and %s more', worker_ct - 10) ELSE '' END,
            'Stop them, or upgrade to {oldest} first. A killed worker counts as running for 2 minutes, plus its poll interval'
            USING ERRCODE = 'VT005';
    END IF;
END;
$$
