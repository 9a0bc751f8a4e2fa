-- Up to 0.7.0, a role could publish to a topic if it could send to all of its subscribers.

-- vtq._is_old_publisher: whether a role could publish to a topic before migration 29.
--   topic    checked
-- Later subscriptions do not count, so they cannot stop such a role.
CREATE OR REPLACE FUNCTION vtq._is_old_publisher(role name, topic text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    may_send boolean;
BEGIN
    IF NOT EXISTS (
        SELECT FROM vtq._column_grantees('topic') AS g (id) WHERE CASE WHEN g.id = 0 THEN true ELSE pg_has_role(role, g.id, 'USAGE') END
    ) THEN
        RETURN false;
    END IF;
    SELECT bool_and(vtq._may_send_copies(role, s.queue, false)) INTO may_send
    FROM vtq._subscription AS s
    WHERE vtq._matches_topic(s, topic) AND s.subscribed_at < (SELECT m.applied_at FROM vtq._migration AS m WHERE m.version = 28);
    IF may_send IS NULL THEN
        may_send := EXISTS (SELECT FROM vtq._queue AS q WHERE vtq._may_send_copies(role, q.queue, false));
    END IF;
    RETURN may_send;
END;
$$;

-- vtq._old_publisher_revokes: the statement after which a role needs the grant publish; no row if it already does.
CREATE OR REPLACE FUNCTION vtq._old_publisher_revokes(role text)
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT DISTINCT format('REVOKE SELECT (topic) ON vtq._role_grant FROM %I;', role)
    FROM vtq._column_grantees('topic') AS g (id)
    WHERE g.id = to_regrole(quote_ident(role))
$$;
