-- 0023 add_floors: the low-water mark also covers messages with a group or exclusive key.

ALTER TABLE vtq._low_water
    ADD COLUMN IF NOT EXISTS first_arrives_at timestamptz,
    ADD COLUMN IF NOT EXISTS first_arrival_id bigint,
    ADD COLUMN IF NOT EXISTS floor_series uuid;
COMMENT ON COLUMN vtq._low_water.first_arrives_at IS 'The arrives_at of the first due arrival; infinity if there is none.';
COMMENT ON COLUMN vtq._low_water.first_arrival_id IS 'The msg_id of the first due arrival.';
COMMENT ON COLUMN vtq._low_water.floor_series IS 'Selects the valid rows of vtq._lane_floor. Null if the mark has no floors.';

-- Every role that changes queued messages now requests a lower mark. These roles may update vtq._rate.
DO $$
DECLARE
    role text;
BEGIN
    FOR role IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(c.relacl) AS a
        WHERE c.oid = 'vtq._rate'::regclass AND a.privilege_type = 'UPDATE'
            AND NOT has_table_privilege(a.grantee, 'vtq._low_water', 'INSERT')
    LOOP
        EXECUTE format('GRANT SELECT, INSERT (queue, checked_at, settled_at) ON vtq._low_water TO %s', role);
    END LOOP;
END;
$$;
