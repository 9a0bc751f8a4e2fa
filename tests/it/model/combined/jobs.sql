-- What histories with steps need. Only tests install this file.

-- The batch of a step's children gets the payload number of the first child as its ID.
DO $$
BEGIN
    PERFORM FROM model.rewrite(
        'batch_id := vtq.batch_create(', $t$PERFORM model.next_batch((children #>> '{0,payload,n}')::bigint); batch_id := vtq.batch_create($t$
    );
    ASSERT FOUND, 'vtq.step_start does not create a batch';
END;
$$;

-- The order of steps depends on this time.
ALTER TABLE vtq._step ALTER created_at SET DEFAULT model.now();

-- Like model.log_change. A finisher can run in any call, so its writes have their own entry.
CREATE FUNCTION model.log_step() RETURNS trigger LANGUAGE plpgsql
AS $$
DECLARE
    entry text := CASE
        WHEN NEW.place = 0 AND (OLD.value IS NULL AND NEW.value IS NOT NULL OR (OLD.state, NEW.state) = ('open', 'failed'))
            THEN format('q children %s %s %s;', TG_OP, NEW.batch_id, replace(coalesce(NEW.value, 'null')::text, ' ', ''))
        WHEN OLD.run <> NEW.run THEN format('%s kept %s %s %s;', NEW.queue, TG_OP, NEW.msg_id, NEW.name)
        WHEN TG_OP = 'DELETE' THEN 'q step DELETE 0;'
        ELSE format('%s step %s %s %s;', NEW.queue, TG_OP, NEW.msg_id, NEW.name)
    END;
BEGIN
    entry := set_config('model.changes', concat(current_setting('model.changes', true), entry), true);
    RETURN NULL;
END;
$$;

CREATE TRIGGER log_step AFTER INSERT OR UPDATE OR DELETE ON vtq._step FOR EACH ROW EXECUTE FUNCTION model.log_step();

-- model.exported: the export of a dead letter, with a new ID of the target queue, a new payload number, and no keys.
CREATE FUNCTION model.exported(queue text, msg_id bigint, target text, n bigint) RETURNS jsonb[] LANGUAGE sql
AS $$
    SELECT ARRAY(
        SELECT jsonb_set(e.letter, '{message,n}', to_jsonb(n))
            - '{unique_key,unique_until,unique_for,group_key,exclusive_key}'::text[]
            || jsonb_build_object('msg_id', nextval(format('vtq.%I', '_' || target || '_seq')))
        FROM vtq.dlq_export(queue, jsonb_build_object('msg_id', $2)) AS e
    )
$$;

-- jobs.rs reads this view.
CREATE VIEW model.steps AS
SELECT m.queue, m.msg_id, s.name, s.state, s.value, s.is_waiting, floor(1000 * extract(epoch FROM s.due_at - model.time(0)))::bigint AS due
FROM (
    SELECT t.queue, t.msg_id FROM vtq._step AS t WHERE t.kind <> 'child'
    INTERSECT (
        SELECT q.queue, q.msg_id FROM model.queued AS q WHERE NOT vtq._is_cancelled(q)
        UNION ALL SELECT d.queue, d.msg_id FROM model.dead AS d
    )
) AS m
CROSS JOIN LATERAL vtq.steps(m.queue, m.msg_id) AS s;

-- model.orphan_ct: purges the dead letters of the drained queues, lets undo data expire, and counts the steps and earlier IDs that maintenance leaves.
-- It rolls back and resets the clock, because the next history needs the partitions of the first day.
CREATE FUNCTION model.orphan_ct(queues text[]) RETURNS bigint LANGUAGE plpgsql
AS $$
DECLARE
    name text;
    orphan_ct bigint;
BEGIN
    PERFORM vtq.dlq_purge_all(q, '{}', 1000, NULL) FROM unnest(queues) AS q;
    PERFORM setval('model.clock', 3 * 86400000000);
    -- The results of children are deleted after their parent's step.
    FOREACH name IN ARRAY queues || queues LOOP
        PERFORM vtq.maintain(name) WHERE EXISTS (SELECT FROM vtq._step)
            OR EXISTS (SELECT FROM vtq._forward AS f WHERE f.queue = name);
    END LOOP;
    orphan_ct := (SELECT count(*) FROM vtq._step) + (SELECT count(*) FROM vtq._forward);
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION WHEN SQLSTATE 'VT999' THEN
    PERFORM setval('model.clock', 0);
    RETURN orphan_ct;
END;
$$;
