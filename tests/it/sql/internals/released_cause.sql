-- vtq._cause of release 0.6.0. A plain one-line error must keep the ID that this function gives it.
CREATE OR REPLACE FUNCTION pg_temp.released_cause(reason text, error_class text, error_code text, error_message text)
RETURNS text
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
    SELECT lpad(right(to_hex(hashtextextended(CASE
        WHEN reason IN ('worker_died', 'never_started') THEN reason
        ELSE concat_ws(chr(10), reason, coalesce(error_class, ''), coalesce(error_code, ''), (
            SELECT regexp_replace(
                regexp_replace(l.line, CASE
                    -- Matches a word with a digit in it, except a short one after "status", "code" and the like.
                    WHEN l.line ~* 'status|code|http|error|exit|signal|errno|sqlstate' THEN
                        '(?<![[:alnum:]_-])((?<![[:<:]](status|code|http|http/[0-9.]+|error|exit|signal|errno|sqlstate)'
                            || '[^[:alnum:]]{1,3})|(?=[[:alnum:]_-]{6}))[[:alnum:]_-]*[0-9][[:alnum:]_-]*'
                    -- Most messages have none of these keywords, and this pattern is four times as fast.
                    ELSE '[[:alnum:]_-]*[0-9][[:alnum:]_-]*'
                END, '#', 'gi'),
                -- The numbers of a timestamp or a network address collapse into one mask.
                '#([-.:,/ +]{1,2}#)+', '#', 'g'
            )
            FROM (
                SELECT regexp_replace(
                    left(split_part(error_message, chr(10), 1), 300), '[[:alnum:]._%+-]+@[[:alnum:].-]+', '#', 'g'
                ) AS line
            ) AS l
        ))
    END, 0)), 8), 8, '0')
$$;
