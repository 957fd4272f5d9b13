-- All objects that users have created, without those that are parts of others. It continues a WITH that defines `objects`.
-- `extension`: the one that has the table to which the object belongs.
SELECT replace(type, ' ', '-') AS kind, identity AS name, (
    SELECT min(extname::text) FROM pg_depend AS part JOIN pg_depend AS whole ON (whole.classid, whole.objid, whole.deptype) = (part.refclassid, part.refobjid, 'e')
    JOIN pg_extension ON pg_extension.oid = whole.refobjid WHERE (part.classid, part.objid, part.deptype) = (class, id, 'a')
) AS extension
FROM (
    SELECT * FROM objects WHERE id >= 16384
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, objsubid) = (class, id, 0) AND deptype IN ('e', 'i', 'P', 'S')) OFFSET 0
) AS own, pg_identify_object(class, id, 0)
WHERE identity !~ '\m(pg_toast|pg_temp|quartet_import_)'
