-- Options for all queues. They override the built-in values, and a queue's own options override them.

-- vtq.set_defaults: changes the default options. They apply immediately to every queue that does not override them.
--   options  the options to change. A JSON null has the same meaning as in vtq.set_queue, and "default" restores the
--            built-in value. priorities, on_dead, on_redrive and unlogged can only be set per queue
--   returns  all default options
--   writes   vtq._default, vtq._queue; vtq.<queue> if a key_rate changes; overflow partitions when auto_ddl is turned
--            off. The change is atomic
--   raises   22023, also if a queue's own options would contradict the new defaults
CREATE OR REPLACE FUNCTION vtq.set_defaults(options jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    changed jsonb;
    rejected text;
    setting record;
BEGIN
    -- A concurrent vtq.create_queue waits, so that it uses the new defaults.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.defaults', 0));
    changed := vtq._changed_options(coalesce((SELECT d.options FROM vtq._default AS d), '{}'), options);
    SELECT k INTO rejected FROM jsonb_object_keys(options) AS k WHERE k = ANY ('{priorities,on_dead,on_redrive,unlogged}') LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'option % cannot be set for all queues: set it on each queue', rejected
            USING ERRCODE = '22023', HINT = format('SELECT vtq.set_queue(''orders'', %L);', jsonb_build_object(rejected, options -> rejected));
    END IF;
    INSERT INTO vtq._default AS d (options) VALUES (changed) ON CONFLICT (is_only) DO UPDATE SET options = excluded.options;
    FOR setting IN SELECT q.queue, q.options FROM vtq._queue AS q ORDER BY q.queue FOR UPDATE LOOP
        PERFORM vtq._apply_options(setting.queue, setting.options);
        IF options ? 'key_rate' AND NOT setting.options ? 'key_rate' THEN
            PERFORM vtq._shorten_key_waits(setting.queue);
        END IF;
        -- A sleeping worker may wait for a limit that has now been lifted.
        PERFORM vtq._notify(setting.queue);
    END LOOP;
    IF options ? 'auto_ddl' THEN
        PERFORM vtq._prepare_suspension(vtq._select_queues(NULL));
    END IF;
    RETURN vtq._defaults();
END;
$$;

COMMENT ON FUNCTION vtq.set_defaults(jsonb)
    IS 'Changes the default options, which apply to every queue that does not override them: vtq.set_defaults(''{"max_attempts": 8}'').';

-- vtq.defaults: the default options, with the source of each value.
--   returns  as vtq.settings
CREATE OR REPLACE FUNCTION vtq.defaults()
RETURNS TABLE (option text, value jsonb, source text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT s.option, s.value, s.source FROM vtq._with_sources(vtq._defaults(), '{}') AS s
$$;

COMMENT ON FUNCTION vtq.defaults()
    IS 'Returns the default options and the source of each value: all queues (vtq.set_defaults) or built-in.';

-- vtq.settings: the effective options of a queue, with the source of each value.
--   queue    queue name
--   returns  option, in alphabetical order · value · source: queue, all queues (vtq.set_defaults) or built-in
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.settings(queue text)
RETURNS TABLE (option text, value jsonb, source text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT s.option, s.value, s.source
    FROM vtq._with_sources(vtq._shown_options(vtq.queue_options($1)), (SELECT q.options FROM vtq._queue AS q WHERE q.queue = $1)) AS s
$$;

COMMENT ON FUNCTION vtq.settings(text)
    IS 'Returns a queue''s effective options and the source of each value: queue, all queues (vtq.set_defaults) or built-in.';

-- vtq._with_sources: adds the source of each value to a set of options.
--   options  all effective options
--   own      those that are set on the queue
--   returns  as vtq.settings
CREATE OR REPLACE FUNCTION vtq._with_sources(options jsonb, own jsonb)
RETURNS TABLE (option text, value jsonb, source text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT o.key, o.value, CASE
        WHEN own ? o.key THEN 'queue'
        WHEN EXISTS (SELECT FROM vtq._default AS d WHERE d.options ? o.key) THEN 'all queues'
        ELSE 'built-in'
    END
    FROM jsonb_each(options) AS o
    ORDER BY o.key
$$;

-- vtq._defaults: the built-in options, overridden by vtq.set_defaults.
CREATE OR REPLACE FUNCTION vtq._defaults()
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    shared jsonb := coalesce((SELECT d.options FROM vtq._default AS d), '{}');
BEGIN
    RETURN vtq._default_options() || shared || jsonb_build_object(
        'backoff', vtq._check_backoff(vtq._default_options() -> 'backoff', shared -> 'backoff')
    );
END;
$$;

-- vtq._changed_options: applies a change to the stored options of a queue, or to the stored defaults.
--   present  the stored options
--   options  the change, as in vtq.set_queue
--   returns  the options to store, without those that were reset
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._changed_options(present jsonb, options jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    -- The options to reset. For on_dead and on_redrive, "default" does not reset, because a queue may have that name.
    reset_options text[];
BEGIN
    IF options IS NULL OR jsonb_typeof(options) <> 'object' THEN
        PERFORM vtq._check_options(options);
    END IF;
    reset_options := ARRAY(
        SELECT o.key FROM jsonb_each(options) AS o
        WHERE vtq._default_options() ? o.key AND (
            o.value = '"default"' AND o.key <> ALL (vtq._notice_options())
            OR o.value = 'null' AND o.key <> ALL ('{timeout,aging,archive_retention,attempts_retention,dlq_retention,on_dead}')
        )
    );
    PERFORM vtq._check_options(options - reset_options);
    PERFORM vtq._check_durations(options - reset_options);
    RETURN (present || options) - reset_options;
END;
$$;
