-- What keeps the source from being imported by this user. Each row also says whether a role lacks the privilege TEMPORARY.
WITH relations AS ({RELATIONS}), needed (count) AS (
    -- Each owner of tables has a subscription, and each of those copies one table at a time.
    SELECT 1 + 2 * greatest(count(DISTINCT relowner), 1) FROM relations WHERE relkind = 'r'
), lack_temporary AS (
    SELECT rolname FROM pg_roles WHERE ({HAS_OTHER_OWNERS}) AND NOT has_database_privilege(oid, current_database(), 'TEMPORARY') AND (rolname = current_user
        OR current_setting('is_superuser') = 'off' AND oid IN (SELECT relowner FROM relations WHERE relkind IN ('r', 'p', 'm')) AND pg_has_role(oid, 'USAGE'))
), obstacles (message) AS (
    SELECT 'The source is a replica. Use its primary.' WHERE pg_is_in_recovery()
    UNION ALL SELECT 'Set wal_level = logical on the source, and restart it.' WHERE current_setting('wal_level') <> 'logical'
    UNION ALL SELECT 'The source would use the import as a synchronous replica. Replace * in its synchronous_standby_names with names.'
    WHERE current_setting('synchronous_standby_names') ~ '[*]'
    UNION ALL SELECT format('The import needs %s free replication slots. Increase max_replication_slots on the source.', count)
    FROM needed WHERE (SELECT count(*) FROM pg_replication_slots) + count > current_setting('max_replication_slots')::int
    UNION ALL SELECT format('The import needs %s free WAL senders. Increase max_wal_senders on the source.', count)
    FROM needed WHERE (SELECT count(*) FROM pg_stat_replication) + count > current_setting('max_wal_senders')::int
    UNION ALL SELECT format('The user cannot create a publication. Run GRANT CREATE ON DATABASE %I TO %I.', current_database(), current_user)
    WHERE NOT has_database_privilege(current_database(), 'CREATE')
    UNION ALL SELECT format('Tables are read with the rights of their owners, by temporary functions. Run GRANT TEMPORARY ON DATABASE %I TO %I.',
        current_database(), rolname)
    FROM lack_temporary
    UNION ALL SELECT 'The source has a schema "quartet", whose name is reserved. Copy the database with pg_dump.' FROM pg_namespace WHERE nspname = 'quartet'
    UNION ALL SELECT format('%s belongs to another role. Run GRANT %s TO %I, or import as a superuser.', name, relowner::regrole, current_user)
    FROM relations WHERE relkind = 'r' AND NOT pg_has_role(relowner, 'USAGE')
    UNION ALL SELECT format('The user cannot read %s. Grant SELECT on it, and USAGE on its schema.', name)
    FROM relations WHERE relkind IN ('r', 'p', 'S') AND NOT (has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE'))
    UNION ALL SELECT format('Row security hides rows of %s from the import. Import as a user with BYPASSRLS.', name)
    FROM relations WHERE relkind = 'r' AND row_security_active(oid)
)
SELECT message, EXISTS (SELECT FROM lack_temporary) FROM obstacles
