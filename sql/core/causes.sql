-- Causes: which failures count as the same error.
--
-- A purge or a retry by cause affects all of its dead letters, so a doubtful rule must split errors, and never merge them.
-- Users store the IDs of causes, so the ID of a plain one-line error must not change.

-- vtq._cause: a fingerprint of a dead letter's failure, which groups dead letters with the same error.
--   reason .. error_message   of its block
--   returns  eight hex digits
-- If the worker crashed, only the reason counts, because the error in the block belongs to an earlier attempt.
CREATE OR REPLACE FUNCTION vtq._cause(reason text, error_class text, error_code text, error_message text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
DECLARE
    fingerprint text := reason;
BEGIN
    IF (reason IN ('worker_died', 'never_started')) IS NOT TRUE THEN
        fingerprint := concat_ws(chr(10), reason, coalesce(error_class, ''), coalesce(error_code, ''), CASE
            WHEN vtq._is_structured_error(error_message) THEN vtq._mask_structured_error(error_message)
            -- The later lines of a plain error are details, such as a stack trace or the values of a row.
            ELSE vtq._mask_numbers(left(vtq._mask_random_ids(split_part(error_message, chr(10), 1)), 300), true)
        END);
    END IF;
    RETURN lpad(right(to_hex(hashtextextended(fingerprint, 0)), 8), 8, '0');
END;
$$;

-- vtq._is_structured_error: whether an error needs more than the beginning of its first line to identify it.
CREATE OR REPLACE FUNCTION vtq._is_structured_error(message text)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
DECLARE
    first_line CONSTANT text := split_part(message, chr(10), 1);
BEGIN
    -- It contains JSON or XML.
    IF first_line ~ '^\s*[{<]|\{\s*\\?["'']|<\?xml' THEN
        RETURN true;
    ELSIF first_line = message THEN
        RETURN false;
    END IF;
    -- It only introduces the error: it is empty, ends in the middle of a sentence, or counts validation errors.
    RETURN first_line ~ '^\s*$|[[{(:,]\s*$|[0-9] validation errors? for '
        -- A response follows it.
        OR left(message, 1000) LIKE ANY (ARRAY[E'%\n{%', E'%\n<%', E'%\n[{%', E'%\n[\n%', '%body: {%'])
            AND message ~* '\n.*(error|message|code|title|detail)';
END;
$$;

-- vtq._mask_structured_error: a whole error on one line, without the values that differ between its occurrences.
CREATE OR REPLACE FUNCTION vtq._mask_structured_error(message text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
DECLARE
    -- Where a truncated error ends depends on the lengths of its values, so only its beginning counts. A worker cuts a
    -- response after 4 KiB without a mark, and other errors after 1000 characters or more.
    max_length CONSTANT integer := CASE
        WHEN octet_length(message) > 4000 AND right(rtrim(message, E' \r\n'), 1) NOT IN ('}', ']', '>') THEN 1500
        WHEN length(message) >= 1000 AND right(message, 1) = '…' THEN 800
        ELSE length(message)
    END;
    is_short_line CONSTANT boolean := length(message) <= 300 AND strpos(message, chr(10)) = 0;
    assignment CONSTANT text := '[\\"'' ]*[:=>][\\"'' ]*';
    -- Matches any value of a key such as errorCode, a number under "code", and a short code in a sentence.
    code_pattern CONSTANT text := '\m(?:error|err|status|result|response)[-_]?(?:sub)?code' || assignment || '[a-z_.-]*[0-9][a-z0-9_.-]*'
        || '|\mcode' || assignment || '[0-9][0-9.-]*\M'
        || '|\m(?:status|code|http|http/[0-9.]+|error|exit|signal|errno|sqlstate)[\\"'' :=>(]{1,5}[a-z]?[0-9]{1,5}(?![a-z0-9_-])';
    line text := message;
    masked text;
    codes text;
BEGIN
    -- Pydantic quotes the invalid input.
    IF strpos(line, 'input_value=') > 0 THEN
        line := regexp_replace(line, 'input_value=[^\n]*, input_type=', '', 'g');
    END IF;
    -- A response may include its Date header.
    IF strpos(line, ' GMT') > 0 THEN
        line := regexp_replace(line, '[A-Z][a-z]{2}, [0-9]{2} [A-Z][a-z]{2} ', '', 'g');
    END IF;
    -- The key identifies these IDs, whatever their form.
    IF line ~ '(Id|ID|[-_]id)[\\"'':=> ]' THEN
        line := regexp_replace(line, '((?:request|trace|correlation|host)[-_]?id' || assignment || ')[a-z0-9+/_-]{12,}', '\1' || '0', 'gi');
    END IF;
    line := vtq._mask_random_ids(replace(line, chr(10), ' '));
    masked := vtq._mask_numbers(line, is_short_line);
    -- Two errors may differ only in a code that looks like an ID, such as "errorCode": 131026.
    IF lower(masked) ~ '(status|code|http|error|exit|signal|errno|sqlstate)[^a-z#]{1,8}#' THEN
        SELECT string_agg(DISTINCT c.code[1], ' ') INTO codes
        FROM regexp_matches(left(line, max_length), code_pattern, 'gi') AS c (code)
        WHERE NOT is_short_line OR strpos(masked, c.code[1]) = 0;
    END IF;
    RETURN concat(left(masked, max_length), codes);
END;
$$;

-- vtq._mask_numbers: replaces email addresses, and words with a digit, by "#".
--   keeps_codes   keep short status and error codes. The time for that is quadratic, so the line must be short
-- "order 7 of ann@a.example not found" becomes "order # of # not found".
CREATE OR REPLACE FUNCTION vtq._mask_numbers(line text, keeps_codes boolean)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
DECLARE
    keyword CONSTANT text := '(status|code|http|http/[0-9.]+|error|exit|signal|errno|sqlstate)[^[:alnum:]]{1,3}';
    number CONSTANT text := '[[:alnum:]_-]*[0-9][[:alnum:]_-]*';
BEGIN
    IF strpos(line, '@') > 0 THEN
        line := regexp_replace(line, '[[:alnum:]._%+-]+@[[:alnum:].-]+', '#', 'g');
    END IF;
    line := regexp_replace(line, CASE
        -- Matches a word with a digit in it, except a short one after "status", "code" and the like.
        WHEN keeps_codes AND line ~* (keyword || number)
            THEN '(?<![[:alnum:]_-])((?<![[:<:]]' || keyword || ')|(?=[[:alnum:]_-]{6}))' || number
        -- Most messages have no such code, and this pattern is four times as fast.
        ELSE number
    END, '#', 'gi');
    -- The numbers of a timestamp or a network address collapse into one mask.
    RETURN regexp_replace(line, '#([-.:,/ +]{1,2}#)+', '#', 'g');
END;
$$;

-- vtq._mask_random_ids: makes each random ID one word with digits, which vtq._mask_numbers masks. Its length stays the same.
--   line     text without a line break
-- One in twelve IDs of 14 letters and digits has no digit, and the punctuation of base 64 splits an ID into several words.
CREATE OR REPLACE FUNCTION vtq._mask_random_ids(line text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
DECLARE
    candidate text;
    parts text[];
BEGIN
    IF line IS NULL OR line !~ '[a-z][A-Z]' THEN
        RETURN line;
    END IF;
    FOREACH candidate IN ARRAY ARRAY['[A-Za-z0-9+/_-]{20,}', '_?[A-Za-z]{12,}'] LOOP
        -- Every second part is a candidate.
        parts := string_to_array(regexp_replace(line, candidate, E'\n\\&\n', 'g'), E'\n');
        FOR i IN 2..cardinality(parts) BY 2 LOOP
            IF parts[i] ~ '[a-z][A-Z]' AND vtq._is_random(parts[i]) THEN
                parts[i] := regexp_replace(parts[i], '[A-Z+/]', '0', 'g');
            END IF;
        END LOOP;
        line := array_to_string(parts, '');
    END LOOP;
    RETURN line;
END;
$$;

-- vtq._is_random: whether a word in mixed case is random, and not a name or a path.
-- Most of a name consists of the twelve most frequent lower-case characters of English. A random word has hardly more of
-- these than it has rare characters and changes of case. After an underscore, as in "cus_", an ID is more likely.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_random(word text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    -- A name consists of syllables. Unless it follows an underscore, it may also have an acronym, and words like "Csv" or "Id".
    SELECT word !~ '^_?[a-z]*([A-Z]([aeiouy][a-z]+|[a-z]+[aeiouy][a-z]*))+$'
        AND word !~ '^([a-z]{2,}|[aeiouy])?([A-Z][a-z]{2,}|[A-Z][aeiouy]|[AIOU][dfnprst]|Db)*[A-Z]{0,5}([A-Z][a-z]{2,}|[A-Z][aeiouy]|[AIOU][dfnprst]|Db)*$'
        -- A path has plain words between its separators.
        AND word !~ '(^|[/_-])[A-Z]?[a-z]{4,}($|[/_-])|(^|/)[a-z]{3}/'
        AND length(word) - length(translate(word, 'acdeilnorstu', '')) <= CASE WHEN starts_with(word, '_') THEN 3 ELSE 1 END
            + length(word) - length(translate(word, 'jkqvwxzJKQVWXYZ', ''))
            + (length(word) - length(regexp_replace(word, '[a-z][A-Z]', '', 'g'))) / 2
$$;
