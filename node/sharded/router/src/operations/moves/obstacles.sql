-- What logical replication would leave behind or get wrong in this database, with what to do.
WITH tables AS (
    SELECT *, oid::regclass AS name FROM pg_class
    WHERE oid >= 16384 AND relkind = 'r' AND relpersistence <> 't' AND relnamespace::regnamespace::text <> 'quartet'
)
SELECT format('Table %s has no key, and values of its column %I cannot be compared. Add a primary key.', name, attname)
FROM ({INCOMPARABLE}) AS columns
UNION SELECT format('Table %1$s of the extension %2$I belongs to a user, and cannot move. If you have added it, run '
    'ALTER EXTENSION %2$I DROP TABLE %1$s. Otherwise, copy the database with pg_dump.', name, extname)
FROM tables JOIN pg_depend ON (classid, objid, deptype) = ('pg_class'::regclass, tables.oid, 'e')
JOIN pg_extension ON pg_extension.oid = refobjid WHERE relowner <> current_user::regrole
UNION SELECT format('Trigger %1$I of %2$s would fire again on the new shards. Run ALTER TABLE %2$s ENABLE TRIGGER %1$I.', tgname, name)
FROM tables JOIN pg_trigger ON tgrelid = tables.oid WHERE tgenabled IN ('A', 'R')
UNION SELECT format('Constraint %I of %s is NOT VALID, and may reject rows that exist. Validate it, or drop it.',
    conname, coalesce(name::text, contypid::regtype::text))
FROM pg_constraint LEFT JOIN tables ON tables.oid = conrelid
WHERE contype IN ('c', 'n') AND NOT convalidated AND conname <> 'quartet_shard' AND (name IS NOT NULL OR contypid <> 0)
UNION SELECT format('Large objects cannot move, and there are %s. Store them in a bytea column, and remove them with lo_unlink.', count(*))
FROM pg_largeobject_metadata HAVING count(*) > 0
