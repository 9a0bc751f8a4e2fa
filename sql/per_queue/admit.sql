-- vtq."_QUEUE.admit": admit_from.sql, for callers that have not looked up the arrival floor.
CREATE FUNCTION vtq."_QUEUE.admit"()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $body$
BEGIN
    PERFORM vtq."_QUEUE.admit_from"(vtq._arrival_floor('QUEUE'), 0);
END;
$body$;
