-- Named access tokens for the HTTP API and the web UI.

-- vtq.create_token: creates a named token.
--   name     1 to 63 letters, digits and the characters _ . @ -; the audit log records it
--   scopes   one or more of view, read, send, work and operate
--   queues   names of existing queues, and patterns as in vtq.grant
--   topics   the topic patterns that it may publish to. If both arrays are null, it applies to all queues and topics
--   returns  the secret, which cannot be retrieved later
--   writes   vtq._token, vtq._token_queue, vtq._audit
--   raises   VT001, 22023; VT005 if the name is in use
-- The secret has 244 random bits, so a fast digest without a salt is enough.
CREATE OR REPLACE FUNCTION vtq.create_token(name text, scopes text[], queues text[] DEFAULT NULL, topics text[] DEFAULT NULL)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    known CONSTANT text[] := '{view,read,send,work,operate}';
    secret CONSTANT text := 'vtq_' || replace(gen_random_uuid()::text || gen_random_uuid()::text, '-', '');
    invalid text;
BEGIN
    IF name IS NULL OR name COLLATE "C" !~ '^[A-Za-z0-9][A-Za-z0-9_.@-]{0,62}$' THEN
        RAISE EXCEPTION 'token name % is not allowed: it must be 1 to 63 letters, digits or the characters _ . @ -, and begin with a letter or digit',
            coalesce('"' || left(name, 80) || '"', 'null') USING ERRCODE = '22023';
    END IF;
    SELECT coalesce('"' || left(s, 80) || '"', 'null') INTO invalid FROM unnest(scopes) AS s WHERE s IS NULL OR s <> ALL (known) LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'scope % is not known: it must be one of %', invalid, array_to_string(known, ', ') USING ERRCODE = '22023';
    ELSIF coalesce(cardinality(scopes), 0) = 0 THEN
        RAISE EXCEPTION 'a token needs at least one scope: %', array_to_string(known, ', ') USING ERRCODE = '22023';
    ELSIF cardinality(queues) = 0 THEN
        RAISE EXCEPTION 'queues must not be empty: name at least one queue, or pass null for all queues' USING ERRCODE = '22023';
    ELSIF cardinality(topics) = 0 THEN
        RAISE EXCEPTION 'topics must not be empty: give at least one pattern, or pass null' USING ERRCODE = '22023';
    ELSIF topics IS NOT NULL AND 'send' <> ALL (scopes) THEN
        RAISE EXCEPTION 'a token with topics needs the scope send' USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._setting(q) FROM unnest(queues) AS q WHERE (q = ANY (vtq._queue_patterns(queues))) IS NOT TRUE;
    PERFORM vtq._check_topic('pattern', t) FROM unnest(topics) AS t;
    scopes := ARRAY(SELECT k.scope FROM unnest(known) WITH ORDINALITY AS k (scope, place) WHERE k.scope = ANY (scopes) ORDER BY k.place);
    INSERT INTO vtq._token (name, digest, scopes, is_limited, topics)
    VALUES (name, sha256(convert_to(secret, 'UTF8')), scopes, queues IS NOT NULL OR topics IS NOT NULL, coalesce(topics, '{}'))
    ON CONFLICT ON CONSTRAINT _token_pk DO NOTHING;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'token "%" already exists: choose another name, or revoke it first', name USING ERRCODE = 'VT005';
    END IF;
    -- Rows remain if vtq._token was dropped and recreated.
    DELETE FROM vtq._token_queue AS t WHERE t.token = name;
    INSERT INTO vtq._token_queue (token, queue) SELECT DISTINCT name, q FROM unnest(queues) AS q;
    PERFORM vtq._audit_role('token_create', jsonb_build_object('token', name, 'scopes', scopes, 'queues', queues)
        || jsonb_strip_nulls(jsonb_build_object('topics', topics)));
    RETURN secret;
END;
$$;

COMMENT ON FUNCTION vtq.create_token(text, text[], text[], text[])
    IS 'Creates a named token for the HTTP API and the web UI, and returns its secret. The scopes are `view`, `read`, `send`, `work` and `operate`.';

-- vtq.revoke_token: deletes a named token.
--   name     the token's name
--   returns  whether it existed
--   writes   vtq._token, vtq._token_queue, vtq._audit
CREATE OR REPLACE FUNCTION vtq.revoke_token(name text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    DELETE FROM vtq._token AS t WHERE t.name = revoke_token.name;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    DELETE FROM vtq._token_queue AS t WHERE t.token = revoke_token.name;
    PERFORM vtq._audit_role('token_revoke', jsonb_build_object('token', name));
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.revoke_token(text)
    IS 'Revokes a named token. Running servers reject it within one second. Returns false if there is no such token.';

-- vtq.tokens: lists the named tokens.
--   returns  one row per token, in order of name. queues is null for a token that applies to all queues
CREATE OR REPLACE FUNCTION vtq.tokens()
RETURNS TABLE (name text, scopes text[], queues text[], created_at timestamptz, created_by text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT t.name, t.scopes, vtq._token_queues(t.name, t.is_limited), t.created_at, t.created_by
    FROM vtq._token AS t
    ORDER BY t.name COLLATE "C"
$$;

COMMENT ON FUNCTION vtq.tokens()
    IS 'Lists the named tokens with their scopes and queues, but without their secrets.';

-- vtq.tokens_v2: vtq.tokens with the topics of each token.
--   returns  topics is null for a token that applies to all queues and topics
CREATE OR REPLACE FUNCTION vtq.tokens_v2()
RETURNS TABLE (name text, scopes text[], queues text[], topics text[], created_at timestamptz, created_by text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT t.name, t.scopes, vtq._token_queues(t.name, t.is_limited), CASE WHEN t.is_limited THEN t.topics END, t.created_at, t.created_by
    FROM vtq._token AS t
    ORDER BY t.name COLLATE "C"
$$;

COMMENT ON FUNCTION vtq.tokens_v2() IS 'Like vtq.tokens, with the topics that each token may publish to.';

-- vtq._find_token_v2: the row of vtq.tokens_v2 that belongs to a secret.
--   digest   as in vtq._find_token
--   returns  queues also has the existing queues that its patterns match
--   index    _token_digest
CREATE OR REPLACE FUNCTION vtq._find_token_v2(digest bytea)
RETURNS TABLE (name text, scopes text[], queues text[], topics text[], created_at timestamptz, created_by text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT t.name, t.scopes,
        CASE WHEN t.is_limited THEN ARRAY(
            SELECT DISTINCT n.name COLLATE "C"
            FROM vtq._token_queue AS l
            CROSS JOIN LATERAL (
                SELECT l.queue
                UNION ALL
                SELECT q.queue FROM vtq._queue AS q WHERE strpos(l.queue, '*') > 0 AND vtq._matches_queue(l.queue, q.queue)
            ) AS n (name)
            WHERE l.token = t.name
            ORDER BY 1
        ) END,
        CASE WHEN t.is_limited THEN t.topics END, t.created_at, t.created_by
    FROM vtq._token AS t
    WHERE t.digest = $1
$$;

-- vtq._find_token: the row of vtq.tokens that belongs to a secret.
--   digest   the SHA-256 digest of the secret. The caller computes it, so that no statement log contains the secret
--   index    _token_digest
CREATE OR REPLACE FUNCTION vtq._find_token(digest bytea)
RETURNS TABLE (name text, scopes text[], queues text[], created_at timestamptz, created_by text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT t.name, t.scopes, vtq._token_queues(t.name, t.is_limited), t.created_at, t.created_by
    FROM vtq._token AS t
    WHERE t.digest = $1
$$;

-- vtq._token_queues: the queues of a token in order of name; null if it is not limited.
CREATE OR REPLACE FUNCTION vtq._token_queues(token text, is_limited boolean)
RETURNS text[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT ARRAY(SELECT t.queue FROM vtq._token_queue AS t WHERE t.token = $1 ORDER BY t.queue COLLATE "C") WHERE $2
$$;
