-- The columns of tables without a key whose values cannot be compared. Such a table's rows are found by all their values.
WITH RECURSIVE keys AS ({KEYS}), parts (name, attname, type) AS (
    SELECT oid::regclass, attname, atttypid FROM pg_class JOIN pg_attribute ON attrelid = oid AND attnum > 0
    WHERE oid >= 16384 AND relkind = 'r' AND relpersistence = 'p' AND relnamespace::regnamespace::text <> 'quartet'
    AND NOT EXISTS (SELECT FROM keys WHERE indrelid = pg_class.oid)
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_class.tableoid, oid, 'e'))
    UNION SELECT name, parts.attname, unnest(ARRAY[typbasetype, CASE typcategory WHEN 'A' THEN typelem END, atttypid])
    FROM parts JOIN pg_type ON oid = type LEFT JOIN pg_attribute ON attrelid = typrelid AND attnum > 0
)
SELECT name, attname FROM parts JOIN pg_type ON oid = type WHERE typtype = 'b' AND typcategory <> 'A' AND NOT EXISTS (
    SELECT FROM pg_opclass JOIN pg_am ON pg_am.oid = opcmethod WHERE opcdefault AND amname IN ('btree', 'hash') AND (
        opcintype = type OR opcintype IN (SELECT casttarget FROM pg_cast WHERE castsource = type AND castmethod = 'b' AND castcontext = 'i')))
