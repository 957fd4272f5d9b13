-- What the source has, and neither a dump of its schema nor logical replication brings here. See `LeftOut` for the columns.
WITH relations AS ({RELATIONS})
SELECT 'table' AS kind, name::text AS object, format('The unlogged table %s has more than 8 MiB. It is copied after finish, while the '
    'writers are stopped.', name) AS message, false AS blocking FROM relations WHERE relkind = 'r' AND relpersistence = 'u' AND pg_table_size(oid) > 8 << 20
UNION ALL SELECT 'table', name::text, format('Table %s has more than 8 MiB, and no key of numbers, text, UUIDs or dates. It is compared after '
    'finish, while the writers are stopped.', name), false FROM relations WHERE relkind = 'r' AND relpersistence = 'p'
AND CASE WHEN oid NOT IN (SELECT indrelid FROM ({PLAIN_KEYS}) AS keys) THEN pg_table_size(oid) > 8 << 20 END
UNION ALL SELECT 'materialized-view', name::text, format('The materialized view %s is refreshed after finish, while the writers are stopped. '
    'It then has current rows, not those of its last refresh on the source.', name), false FROM relations WHERE relkind = 'm' AND relispopulated
UNION ALL SELECT 'database', 'large-objects', 'Large objects are not imported. After the phase Done, run '
    '`pg_dump --data-only --blobs --exclude-schema=''*'' --no-owner --no-privileges OLD_URI | psql -v ON_ERROR_STOP=1 NEW_URI`. '
    'They then belong to the user in NEW_URI.', true
WHERE EXISTS (SELECT FROM pg_largeobject_metadata)
UNION ALL SELECT 'user-mapping', format('%s on %s', usename, srvname), 'User mappings are not imported, because they have passwords.', false
FROM pg_user_mappings
UNION ALL SELECT 'subscription', subname, 'Subscriptions are not imported. Its tables get no more rows after the import.', false
FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid WHERE datname = current_database()
UNION ALL SELECT 'slot', slot_name, 'Replication slots are not imported. Its consumer must start again with a new slot.', false
FROM pg_replication_slots WHERE database = current_database() AND NOT temporary AND slot_name !~ '^(quartet_import_|pg_[0-9]+_sync_)'
UNION ALL SELECT 'publication', pubname, 'A publication FOR ALL TABLES is not imported. Create one that lists the tables.', false
FROM pg_publication WHERE puballtables
UNION ALL SELECT DISTINCT 'security-labels', provider, 'Security labels are not imported. If they mask or hide rows, users see more here.', true
FROM pg_seclabel
