-- The changes that let a table store all rows that the source has, as they are. See `Change` for the columns.
--
-- Older rows may violate a check that is NOT VALID. Adding it at the end would evaluate its expression, so it gets the type of
-- a constraint that has none meanwhile.
SELECT conname AS subject, format(change, 't', oid, conrelid) AS apply, format(change, 'c', oid, conrelid) AS undo
FROM pg_constraint, concat('UPDATE pg_constraint SET contype = %L WHERE oid = %s; ',
    'UPDATE pg_class SET relchecks = (SELECT count(*) FROM pg_constraint WHERE (conrelid, contype) = (%3$s, ''c'')) WHERE oid = %3$s') AS change
WHERE contype = 'c' AND NOT convalidated
-- From version 18, NOT NULL can be NOT VALID, too.
UNION ALL SELECT conname, format(change, false, conrelid, conkey[1]), format(change, true, conrelid, conkey[1])
FROM pg_constraint, concat('UPDATE pg_attribute SET attnotnull = %L WHERE attrelid = %s AND attnum = %s') AS change
WHERE contype = 'n' AND NOT convalidated
-- The source has already run these triggers.
UNION ALL SELECT tgname, format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', tgrelid::regclass, tgname),
    format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', tgrelid::regclass, CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, tgname)
FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid WHERE tgenabled IN ('A', 'R') AND relkind = 'r' AND relnamespace <> 'quartet'::regnamespace
-- A subscription checks no foreign key, except that it refuses to truncate a table without those that refer to it. These may be
-- in another stream, in none, or not copied yet. So foreign keys get the other type, too.
UNION ALL SELECT 'the foreign keys', format('UPDATE pg_constraint SET contype = ''t'' WHERE oid = ANY (%L)', array_agg(oid)),
    'UPDATE pg_constraint SET contype = ''f'' WHERE contype = ''t'' AND confrelid <> 0'
FROM pg_constraint WHERE contype = 'f'
AND ARRAY[conrelid, confrelid] <@ ARRAY(SELECT oid FROM ({RELATIONS}) AS own WHERE relnamespace <> 'quartet'::regnamespace)
HAVING count(*) > 0
