-- Lists the EXECUTE statements that are not among the reached lines on standard input, each by its function and its position.
CREATE TABLE reached (body integer, line integer);
\copy reached FROM pstdin (DELIMITER '|')

WITH dynamic AS (
    SELECT format('%s.%s', p.pronamespace::regnamespace, p.proname) AS name, hashtext(p.prosrc) AS body, s.lineno AS line,
        row_number() OVER (PARTITION BY p.oid ORDER BY s.lineno) AS position
    FROM (
        SELECT f.* FROM pg_proc AS f JOIN pg_language AS l ON l.oid = f.prolang
        WHERE l.lanname = 'plpgsql' AND f.pronamespace::regnamespace::text IN ('vtq', 'pgmq') AND f.prosrc ~ 'EXECUTE'
    ) AS p
    CROSS JOIN LATERAL string_to_table(p.prosrc, E'\n') WITH ORDINALITY AS s (source, lineno)
    WHERE s.source ~ '^\s*(RETURN QUERY |FOR .* IN |OPEN .* FOR )?EXECUTE\M(?! FUNCTION)'
)
SELECT format('%s #%s', d.name, d.position)
FROM dynamic AS d
WHERE NOT EXISTS (SELECT FROM reached AS r WHERE r.body = d.body AND r.line = d.line)
ORDER BY d.name, d.position;
