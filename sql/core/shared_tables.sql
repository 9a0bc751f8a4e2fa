-- The tables that all queues share. This is the only list of them, and every rule for such a table is derived from it.
--
-- `vtq migrate` uses this file before it installs the others. So it may call no function of another file.

-- vtq._shared_tables: describes each shared table.
--   returns  name
--            queue_column: the column with the name of a queue; null if there is none
--            on_rename: follow, the column gets the new name · keep
--            on_drop: delete the queue's rows · update, they stay in another form · keep
--            on_purge: update, for the messages that pgmq.purge_queue removes · keep
--            on_flush: delete, because the rows belong to messages · keep, for configuration and statistics
--            on_subscriber: write, if a logical subscriber's own rows cannot conflict with the publisher's · read
--            subject: what errors call the rows. Null if an operation may miss them, because they are disposable
--            search: for vtq._may_hide_rows, if no index begins with the queue's column
--            view: the view through which roles reach the rows of their queues; null if they use the table
--            owner_writes: when SECURITY DEFINER functions write it: always · maintenance · null for never
--            grants: the privileges of each purpose of vtq.grant. "to" is missing for all purposes, and "on" names
--            a view or a sequence of the table. plan_queue is the purpose plan for only some queues
--            ids: the columns with values of a sequence, which is the queue's unless "sequence" names another. In
--            "rows", %s is the table and %L the queue. Rows that outlast a dropped queue have "issued_at", because
--            the next queue of its name starts again at 1
-- vtq._shard and vtq._pin exist only in a shard, and PUBLIC may read them.
CREATE OR REPLACE FUNCTION vtq._shared_tables()
RETURNS TABLE (
    name text,
    queue_column text,
    on_rename text,
    on_drop text,
    on_purge text,
    on_flush text,
    on_subscriber text,
    subject text,
    search text,
    view text,
    owner_writes text,
    grants jsonb,
    ids jsonb
)
LANGUAGE plpgsql
IMMUTABLE
ROWS 30
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT t.name, t.queue_column, coalesce(t.rename, 'keep'), coalesce(t.drop, 'keep'), coalesce(t.purge, 'keep'),
        t.flush, t.subscriber, t.subject, t.search, t.view, t.owner_writes, coalesce(t.grants, '[]'),
        coalesce(t.ids, '[]')
    FROM jsonb_to_recordset(vtq._shared_table_descriptions()) AS t (
        name text, queue_column text, rename text, drop text, purge text, flush text, subscriber text, subject text,
        search text, view text, owner_writes text, grants jsonb, ids jsonb
    );
END;
$$;

-- vtq._shared_table_descriptions: the source of vtq._shared_tables, with two more keys.
--   returns  lifetime: what deletes the table's rows, besides a drop or a flush. It begins with "Maintenance" if
--            vtq.maintain does
--            if_emptied: for an unlogged table, what a crash, a failover or a suspension of the server loses
CREATE OR REPLACE FUNCTION vtq._shared_table_descriptions()
RETURNS jsonb
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN $json$[
        {
            "name": "_queue", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "owner_writes": "always",
            "grants": [{"privileges": ["SELECT"]}],
            "lifetime": "One row per queue."
        },
        {
            "name": "_default", "flush": "keep", "subscriber": "read",
            "grants": [{"privileges": ["SELECT"]}],
            "lifetime": "The defaults stay until they are unset."
        },
        {
            "name": "_former", "queue_column": "queue", "rename": "follow", "flush": "keep", "subscriber": "read",
            "grants": [{"privileges": ["SELECT"]}],
            "lifetime": "One row per earlier name of a queue."
        },
        {
            "name": "_migration", "flush": "keep", "subscriber": "write",
            "grants": [{"privileges": ["SELECT"]}],
            "lifetime": "One row per migration."
        },
        {
            "name": "_released_name", "flush": "delete", "subscriber": "read",
            "grants": [{"to": ["send_unique", "work", "operate", "read"], "privileges": ["SELECT"]}],
            "ids": [{"column": "last_id", "rows": "%s WHERE name = %L"}],
            "lifetime": "A later drop or rename deletes the rows that are older than 365 days."
        },
        {
            "name": "_worker", "flush": "keep", "subscriber": "read",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {"to": ["operate", "read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "worker_no", "sequence": "_worker_worker_no_seq"}],
            "lifetime": "A worker deletes its row when it stops. Heartbeats delete the rows that have been silent for a day."
        },
        {
            "name": "_sleeper", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "write",
            "grants": [
                {"to": ["send", "send_unique", "fire", "operate", "read", "batch"], "privileges": ["SELECT"]},
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]}
            ],
            "lifetime": "Maintenance deletes a row an hour after its end, unless its worker has deleted it.",
            "if_emptied": "Nothing. Workers ask for notifications again when they reconnect."
        },
        {
            "name": "_pgmq_reader", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "write",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE"]},
                {"to": ["operate", "read"], "privileges": ["SELECT"]}
            ],
            "lifetime": "One row per queue.",
            "if_emptied": "A queue seems to have no PGMQ reader until the next read."
        },
        {
            "name": "_rate", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "write", "owner_writes": "maintenance",
            "grants": [
                {"to": ["work", "operate", "send_unique"], "privileges": ["SELECT", "INSERT", "UPDATE"]},
                {"to": ["read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "leased_ids"}],
            "lifetime": "Maintenance deletes the bucket of a key once it is full again.",
            "if_emptied": "Rate limits with an interval of up to a minute start with a full bucket."
        },
        {
            "name": "_durable_rate", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "read", "owner_writes": "maintenance",
            "grants": [{"to": ["work", "operate", "send_unique"], "privileges": ["SELECT", "INSERT", "UPDATE"]}],
            "lifetime": "Maintenance deletes the bucket of a key once it is full again."
        },
        {
            "name": "_low_water", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "write",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "DELETE"]},
                {"to": ["operate"], "privileges": ["SELECT", "INSERT"]},
                {"to": ["send_unique", "read"], "privileges": ["SELECT"]},
                {"to": ["send_unique"], "privileges": ["INSERT"], "columns": ["queue", "checked_at", "settled_at"]}
            ],
            "ids": [{"column": "settled_id"}, {"column": "pending_id"}, {"column": "first_arrival_id"}],
            "lifetime": "Sweeps replace the rows of a queue.",
            "if_emptied": "Nothing. Reads search from the start of the queue."
        },
        {
            "name": "_lane_floor", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "write",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "DELETE"]},
                {"to": ["operate"], "privileges": ["SELECT", "INSERT"]},
                {"on": "_floors_until", "privileges": ["SELECT"]},
                {"to": ["work"], "on": "_floors_until", "privileges": ["UPDATE"]}
            ],
            "ids": [{"column": "after_id"}],
            "lifetime": "A read deletes the rows of a queue together with its low-water mark.",
            "if_emptied": "Nothing. Searches begin at the start of each lane."
        },
        {
            "name": "_taken", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "read", "subject": "unique keys", "owner_writes": "always",
            "grants": [
                {"to": ["work", "operate"], "privileges": ["SELECT", "INSERT", "UPDATE"]},
                {"to": ["send_unique", "read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "msg_id"}],
            "lifetime": "Maintenance deletes a row when its unique key no longer affects any message."
        },
        {
            "name": "_idempotency_key", "queue_column": "queue", "rename": "follow", "drop": "delete",
            "flush": "delete", "subscriber": "read", "subject": "idempotency keys", "owner_writes": "maintenance",
            "grants": [{"to": ["serve"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]}],
            "lifetime": "Maintenance deletes a row 24 hours after its messages have ended."
        },
        {
            "name": "_result", "queue_column": "queue", "rename": "follow", "drop": "delete", "purge": "update",
            "flush": "delete", "subscriber": "read", "subject": "results", "view": "_writable_result",
            "grants": [
                {"to": ["send_unique", "work", "operate", "read"], "on": "_readable_result", "privileges": ["SELECT"]},
                {
                    "to": ["send_unique", "work", "operate"], "on": "_writable_result",
                    "privileges": ["SELECT", "UPDATE", "DELETE"]
                },
                {"to": ["send_unique", "work", "operate"], "on": "_insertable_result", "privileges": ["INSERT"]}
            ],
            "ids": [{"column": "msg_id"}],
            "lifetime": "Maintenance deletes a result after its retention, which is a day by default. A scheduled run's result is deleted with the run."
        },
        {
            "name": "_step", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "read", "subject": "steps", "view": "_writable_step", "owner_writes": "maintenance",
            "grants": [
                {
                    "to": ["send_unique", "work", "operate", "read", "batch"], "on": "_readable_step",
                    "privileges": ["SELECT"]
                },
                {
                    "to": ["send_unique", "work", "operate", "read", "batch"], "on": "_step_totals",
                    "privileges": ["SELECT"]
                },
                {
                    "to": ["send_unique", "work", "operate"], "on": "_writable_step",
                    "privileges": ["SELECT", "UPDATE", "DELETE"]
                },
                {"to": ["send_unique", "work", "operate"], "on": "_insertable_step", "privileges": ["INSERT"]}
            ],
            "ids": [{"column": "msg_id"}, {"column": "batch_id", "sequence": "_batch_ids"}],
            "lifetime": "Maintenance deletes the steps of a job that has ended and cannot be restored."
        },
        {
            "name": "_forward", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "read", "subject": "moved messages", "owner_writes": "maintenance",
            "grants": [
                {"to": ["operate"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {"to": ["send_unique", "work", "serve"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "msg_id"}, {"column": "from_id", "rows": "%s WHERE from_queue = %L"}],
            "lifetime": "Maintenance deletes a row after its message has ended."
        },
        {
            "name": "_step_cursor", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "write", "owner_writes": "maintenance", "ids": [{"column": "after_id"}],
            "lifetime": "One row per queue.",
            "if_emptied": "Nothing. Maintenance searches from the first step."
        },
        {
            "name": "_cursor", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "write", "owner_writes": "maintenance",
            "grants": [{"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE"]}],
            "lifetime": "One row per queue and scan.",
            "if_emptied": "Nothing. Admission and maintenance begin their scans again."
        },
        {
            "name": "_figure", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "owner_writes": "maintenance",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE"]},
                {"to": ["operate", "read"], "privileges": ["SELECT"]}
            ],
            "lifetime": "Maintenance deletes minutes after 25 hours, and hours after 8 days. Each queue keeps its totals."
        },
        {
            "name": "_kind_figure", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "owner_writes": "maintenance",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE"]},
                {"to": ["operate", "read"], "privileges": ["SELECT"]}
            ],
            "lifetime": "Maintenance deletes minutes after 2 hours, and hours after 8 days. A limited number of kinds keep their totals."
        },
        {
            "name": "_backlog", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "owner_writes": "maintenance",
            "grants": [
                {"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE"]},
                {"to": ["operate", "read"], "privileges": ["SELECT"]}
            ],
            "lifetime": "Maintenance deletes minutes after 25 hours, and hours after 8 days."
        },
        {
            "name": "_dead_letter_count", "queue_column": "queue", "rename": "follow", "drop": "delete",
            "flush": "delete", "subscriber": "read", "owner_writes": "always",
            "grants": [
                {"to": ["work", "operate"], "privileges": ["SELECT", "INSERT"]},
                {"to": ["read"], "privileges": ["SELECT"]}
            ],
            "lifetime": "Maintenance merges old rows into one per queue."
        },
        {
            "name": "_hand_in", "flush": "keep", "subscriber": "read",
            "grants": [{"to": ["work"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]}],
            "lifetime": "A worker deletes its row when it stops. Other workers delete it after a day."
        },
        {
            "name": "_schedule", "queue_column": "queue", "rename": "follow", "flush": "keep", "subscriber": "read",
            "subject": "schedules", "search": "vtq._schedule WHERE name > ''", "owner_writes": "always",
            "grants": [
                {"to": ["fire"], "privileges": ["SELECT", "UPDATE"]},
                {"to": ["plan"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {
                    "to": ["operate", "read", "plan_queue"], "privileges": ["SELECT"],
                    "columns": ["name", "queue", "next_at", "due_at", "paused_until", "error", "error_at", "added_at"]
                }
            ],
            "ids": [{"column": "revision", "sequence": "_schedule_revision_seq"}],
            "lifetime": "One row per schedule."
        },
        {
            "name": "_tick", "queue_column": "queue", "rename": "follow", "flush": "keep", "subscriber": "read",
            "owner_writes": "always",
            "grants": [
                {"to": ["fire"], "privileges": ["SELECT", "INSERT", "DELETE"]},
                {"to": ["plan"], "privileges": ["SELECT", "DELETE"]}
            ],
            "ids": [{"column": "msg_id", "issued_at": "sent_at"}],
            "lifetime": "Each run deletes the rows of its schedule that are older than a day, except the latest 20."
        },
        {
            "name": "_subscription", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "subject": "subscriptions", "owner_writes": "maintenance",
            "grants": [
                {"to": ["plan"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {"to": ["send", "send_unique", "operate", "read", "publish", "plan_queue"], "privileges": ["SELECT"]}
            ],
            "lifetime": "One row per subscription, including those that are held."
        },
        {
            "name": "_declaration", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read",
            "grants": [
                {"to": ["plan", "operate"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {"to": ["read", "plan_queue"], "privileges": ["SELECT"]}
            ],
            "lifetime": "A later declaration deletes the row of a schedule or a subscription that was removed."
        },
        {
            "name": "_role_grant", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "subject": "grants", "search": "vtq._role_grant WHERE role > ''",
            "grants": [{"privileges": ["SELECT"]}],
            "lifetime": "One row per pattern or planned queue of a role, until it is revoked."
        },
        {
            "name": "_token", "flush": "keep", "subscriber": "read",
            "grants": [{"to": ["serve"], "privileges": ["SELECT"]}],
            "lifetime": "One row per token, until it is revoked."
        },
        {
            "name": "_token_queue", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "keep",
            "subscriber": "read", "subject": "tokens", "grants": [{"to": ["serve"], "privileges": ["SELECT"]}],
            "lifetime": "One row per queue of a token, until the token is revoked."
        },
        {
            "name": "_audit", "queue_column": "queue_name", "flush": "keep", "subscriber": "read",
            "owner_writes": "maintenance",
            "grants": [{"to": ["serve"], "privileges": ["SELECT", "INSERT", "DELETE"]}],
            "ids": [{"column": "id", "sequence": "_audit_ids"}],
            "lifetime": "A server that writes entries deletes those that are past their retention."
        },
        {
            "name": "_paced_redrive", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "read", "subject": "paced redrives", "search": "vtq._paced_redrive WHERE queue > ''",
            "grants": [
                {"to": ["operate"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {
                    "to": ["read"], "privileges": ["SELECT"],
                    "columns": [
                        "queue", "act", "state", "stop_reason", "error", "cause", "trial", "rate", "per",
                        "max_failures", "to_queue", "total_ct", "trial_ids", "sent_ct", "done_ct", "failed_ct",
                        "taken_ct", "pending_ids", "started_by", "started_at", "starts_at", "changed_at", "stepped_at"
                    ]
                }
            ],
            "ids": [
                {"column": "trial_ids", "rows": "%s WHERE coalesce(to_queue, queue) = %L"},
                {"column": "pending_ids", "rows": "%s WHERE coalesce(to_queue, queue) = %L"}
            ],
            "lifetime": "One row per queue."
        },
        {
            "name": "_batch", "flush": "delete", "subscriber": "read",
            "grants": [
                {"to": ["batch"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {"to": ["batch"], "on": "_batch_ids", "privileges": ["USAGE", "UPDATE"]},
                {"to": ["operate"], "privileges": ["SELECT", "UPDATE"]},
                {"to": ["read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "batch_id", "sequence": "_batch_ids"}],
            "lifetime": "Maintenance deletes an ended batch 7 days after its last change, unless it has queued or dead members."
        },
        {
            "name": "_batch_count", "queue_column": "queue", "rename": "follow", "drop": "update", "purge": "update",
            "flush": "delete", "subscriber": "read", "subject": "batches",
            "grants": [
                {"to": ["batch"], "privileges": ["SELECT", "INSERT", "DELETE"]},
                {"to": ["send_unique", "work"], "privileges": ["INSERT"]},
                {"to": ["operate"], "privileges": ["SELECT", "INSERT"]},
                {"to": ["read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "batch_id", "sequence": "_batch_ids"}],
            "lifetime": "Maintenance merges the rows, and deletes them with their batch."
        },
        {
            "name": "_batch_success", "flush": "delete", "subscriber": "read",
            "grants": [
                {"to": ["batch"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {"to": ["send_unique", "work"], "privileges": ["INSERT"]},
                {"to": ["operate"], "privileges": ["SELECT", "INSERT"]},
                {"to": ["read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "batch_id", "sequence": "_batch_ids"}],
            "lifetime": "Maintenance merges the rows, and deletes them with their batch."
        },
        {
            "name": "_batch_wait", "queue_column": "queue", "rename": "follow", "drop": "delete", "flush": "delete",
            "subscriber": "read", "subject": "batches",
            "grants": [
                {"to": ["batch", "operate"], "privileges": ["SELECT", "INSERT", "DELETE"]},
                {"to": ["send_unique", "work"], "privileges": ["SELECT", "DELETE"]},
                {"to": ["read"], "privileges": ["SELECT"]}
            ],
            "ids": [{"column": "msg_id"}, {"column": "batch_id", "sequence": "_batch_ids"}],
            "lifetime": "Maintenance deletes the rows with their batch, unless their messages have succeeded."
        },
        {
            "name": "_follow_up", "queue_column": "queue", "rename": "follow", "flush": "delete", "subscriber": "read",
            "subject": "follow-ups", "search": "vtq._follow_up WHERE batch_id > 0",
            "grants": [
                {"to": ["batch"], "privileges": ["SELECT", "INSERT", "UPDATE", "DELETE"]},
                {
                    "to": ["operate", "read"], "privileges": ["SELECT"],
                    "columns": ["batch_id", "event", "queue", "msg_id"]
                }
            ],
            "ids": [
                {"column": "batch_id", "sequence": "_batch_ids"},
                {
                    "column": "msg_id",
                    "rows": "%s JOIN vtq._batch USING (batch_id) WHERE queue = %L",
                    "issued_at": "greatest(ended_at, succeeded_at)"
                }
            ],
            "lifetime": "Maintenance deletes the rows with their batch."
        },
        {
            "name": "_shard", "flush": "keep", "subscriber": "read",
            "lifetime": "One row."
        },
        {
            "name": "_pin", "flush": "keep", "subscriber": "read",
            "lifetime": "One row per key that was in use when a shard joined."
        }
    ]$json$::jsonb;
END;
$$;

-- vtq._shared_grants: the privileges of vtq._shared_tables as rows.
--   returns  name: the table · purposes: null for all · relation · rights: as in a GRANT, such as "SELECT (queue)"
-- A grant is limited to some columns where the others may contain the payloads of other queues.
CREATE OR REPLACE FUNCTION vtq._shared_grants()
RETURNS TABLE (name text, purposes text[], relation text, rights text[])
LANGUAGE plpgsql
IMMUTABLE
ROWS 60
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT t.name, g."to", coalesce(g."on", t.name), CASE
        WHEN g.columns IS NULL THEN g.privileges
        ELSE ARRAY[format('%s (%s)', g.privileges[1], array_to_string(g.columns, ', '))]
    END
    FROM vtq._shared_tables() AS t
    CROSS JOIN LATERAL jsonb_to_recordset(t.grants) AS g ("to" text[], "on" text, privileges text[], columns text[]);
END;
$$;

-- vtq._has_rights: whether a role has privileges on a table, a view or a sequence, from any source.
--   role     a role's name, or public
--   rights   as in vtq._shared_grants
CREATE OR REPLACE FUNCTION vtq._has_rights(role text, relation oid, is_sequence boolean, rights text[])
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    granted text;
BEGIN
    FOREACH granted IN ARRAY rights LOOP
        IF is_sequence THEN
            CONTINUE WHEN has_sequence_privilege(role, relation, granted);
        ELSIF strpos(granted, '(') = 0 THEN
            CONTINUE WHEN has_table_privilege(role, relation, granted);
        ELSE
            CONTINUE WHEN (
                SELECT bool_and(has_column_privilege(role, relation, c.name, split_part(granted, ' ', 1)))
                FROM string_to_table(substring(granted, '[(](.*)[)]'), ', ') AS c (name)
            );
        END IF;
        RETURN false;
    END LOOP;
    RETURN true;
END;
$$;

-- vtq._access_statements: gives new shared tables to the owner of the others, and to the existing roles.
--   names    the tables
--   returns  the statements
-- vtq.grant stores no purposes. A role has a purpose if it has all of that purpose's privileges on the other tables.
-- A role that may drop or rename queues gets all privileges, because those operations use most shared tables.
-- A role that may read all other tables may read these too, so that its backups keep working.
CREATE OR REPLACE FUNCTION vtq._access_statements(names text[])
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    WITH catalog AS (
        SELECT c.oid, c.relowner, c.relacl FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass
    ),
    roles AS MATERIALIZED (
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(a.grantee)::text END AS role
        FROM catalog AS c CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
    ),
    described AS MATERIALIZED (
        SELECT g.*, c.oid, c.relkind
        FROM vtq._shared_grants() AS g JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass('vtq.' || g.relation)
    )
    SELECT format('GRANT %s ON vtq.%I TO %I', array_to_string(n.rights, ', '), n.relation, r.role)
    FROM roles AS r
    JOIN described AS n ON n.name = ANY ($1) AND (n.purposes IS NULL OR EXISTS (
        SELECT FROM unnest(n.purposes) AS p (purpose)
        WHERE NOT EXISTS (
            SELECT FROM described AS o
            WHERE o.name <> ALL ($1) AND p.purpose = ANY (o.purposes)
                AND NOT vtq._has_rights(r.role, o.oid, o.relkind = 'S', o.rights)
        )
    ))
    UNION ALL
    SELECT format('GRANT SELECT, INSERT, UPDATE, DELETE ON vtq.%I TO %I', n.name, r.role)
    FROM roles AS r CROSS JOIN unnest($1) AS n (name)
    WHERE has_table_privilege(r.role, 'vtq._queue', 'DELETE') OR has_table_privilege(r.role, 'vtq._former', 'UPDATE')
    UNION ALL
    SELECT format('GRANT SELECT ON vtq.%I TO %I', n.name, r.role)
    FROM roles AS r CROSS JOIN unnest($1) AS n (name)
    WHERE NOT EXISTS (
        SELECT FROM pg_catalog.pg_class AS c
        WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind = 'r' AND NOT c.relispartition AND c.relname <> ALL ($1)
            AND NOT has_table_privilege(r.role, c.oid, 'SELECT')
    )
    UNION ALL
    SELECT format('ALTER TABLE vtq.%I OWNER TO %s', n.name, c.relowner::regrole)
    FROM catalog AS c CROSS JOIN unnest($1) AS n (name) WHERE has_schema_privilege(c.relowner, 'vtq', 'CREATE')
$$;
