-- How the database treats text. See `TextRules` for the columns. Those of the catalog depend on the version.
SELECT pg_encoding_to_char(encoding) AS encoding,
    CASE WHEN provider = 'i' THEN concat('ICU ', locale, ' ' || (it ->> 'daticurules'), ' version ' || (it ->> 'datcollversion'))
        WHEN provider = 'b' OR datcollate ~* '^(C|POSIX)([.]|$)' THEN 'bytes' ELSE 'libc ' || datcollate END AS collation,
    CASE WHEN provider = 'i' THEN 'ICU' WHEN coalesce(locale, datctype) IN ('C', 'POSIX') THEN 'ASCII'
        WHEN datctype ~ '^(tr|az)_' THEN 'Turkish' ELSE 'Unicode' END AS letters
FROM pg_database, to_jsonb(pg_database) AS it,
    LATERAL (SELECT it ->> 'datlocprovider', coalesce(it ->> 'datlocale', it ->> 'daticulocale')) AS parts (provider, locale)
WHERE datname = current_database()
