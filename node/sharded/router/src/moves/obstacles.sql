-- What logical replication would leave behind or get wrong in this database, with what to do.
WITH RECURSIVE tables AS (
    SELECT *, oid::regclass AS name FROM pg_class
    WHERE oid >= 16384 AND relkind = 'r' AND relpersistence <> 't' AND relnamespace::regnamespace::text <> 'quartet'
), parts (name, attname, type) AS (
    -- Without a key, a row is found by comparing all its values.
    SELECT name, attname, atttypid FROM tables JOIN pg_attribute ON attrelid = oid AND attnum > 0
    WHERE relpersistence = 'p' AND NOT EXISTS (SELECT FROM keys WHERE indrelid = tables.oid)
    UNION SELECT name, parts.attname, unnest(ARRAY[typbasetype, CASE typcategory WHEN 'A' THEN typelem END, atttypid])
    FROM parts JOIN pg_type ON oid = type LEFT JOIN pg_attribute ON attrelid = typrelid AND attnum > 0
), keys AS ({KEYS})
SELECT format('Table %s has no key, and values of its column %I cannot be compared. Add a primary key.', name, attname)
FROM parts JOIN pg_type ON oid = type WHERE typtype = 'b' AND typcategory <> 'A' AND NOT EXISTS (
    SELECT FROM pg_opclass JOIN pg_am ON pg_am.oid = opcmethod WHERE opcdefault AND amname IN ('btree', 'hash') AND (
        opcintype = type OR opcintype IN (SELECT casttarget FROM pg_cast WHERE castsource = type AND castmethod = 'b' AND castcontext = 'i')))
UNION SELECT format('Table %s belongs to the extension %I, and cannot move. Drop the extension for the time of the move.', name, extname)
FROM tables JOIN pg_extension ON tables.oid = ANY (extconfig)
UNION SELECT format('Trigger %1$I of %2$s would fire again on the new shards. Run ALTER TABLE %2$s ENABLE TRIGGER %1$I.', tgname, name)
FROM tables JOIN pg_trigger ON tgrelid = tables.oid WHERE tgenabled IN ('A', 'R')
UNION SELECT format('Constraint %I of %s is NOT VALID, and may reject rows that exist. Validate it, or drop it.',
    conname, coalesce(name::text, contypid::regtype::text))
FROM pg_constraint LEFT JOIN tables ON tables.oid = conrelid
WHERE contype IN ('c', 'n') AND NOT convalidated AND conname <> 'quartet_shard' AND (name IS NOT NULL OR contypid <> 0)
UNION SELECT format('Large objects cannot move, and there are %s. Store them in a bytea column, and remove them with lo_unlink.', count(*))
FROM pg_largeobject_metadata HAVING count(*) > 0
