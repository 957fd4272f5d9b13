-- The keys by which single rows can be compared. Their text means the same on both sides, and reading it runs no code of users.
SELECT indrelid, indexrelid, indisprimary, names, types FROM ({KEYS}) AS keys, LATERAL (
    SELECT array_agg(quote_ident(attname) ORDER BY attnum) AS names, array_agg(format_type(atttypid, -1) ORDER BY attnum) AS types,
        bool_and(atttypid = ANY ('{int2,int4,int8,numeric,uuid,text,varchar,bpchar,bytea,date,timestamp,timestamptz}'::regtype[])) AS is_plain
    FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey[:indnkeyatts - 1])
) AS columns WHERE is_plain
