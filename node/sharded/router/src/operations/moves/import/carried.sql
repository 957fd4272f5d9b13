-- What one side has beside its schema, as statements. It continues a WITH that defines `roles`. See `Fact` for the columns.
grantees AS (
    SELECT oid, quote_ident(name) AS name FROM roles WHERE NOT is_limited UNION ALL SELECT 0, 'PUBLIC'
), merged (absorbed, main) AS (
    SELECT one.oid, other.oid FROM roles AS one JOIN roles AS other USING (name) WHERE one.is_merged AND NOT other.is_merged
), relations AS ({RELATIONS}), securables (class, oid, part, kind, path, schema, owner, acl, defaults) AS (
    SELECT tableoid, oid, 0, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass::text, relnamespace, relowner, relacl,
        CASE relkind WHEN 'S' THEN 's' ELSE 'r' END FROM pg_class WHERE relacl IS NOT NULL AND relpersistence <> 't'
    UNION ALL SELECT pg_class.tableoid, oid, attnum, 'TABLE', oid::regclass::text, relnamespace, relowner, attacl, 'c'
    FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE attacl IS NOT NULL AND NOT attisdropped AND relpersistence <> 't'
    UNION ALL SELECT tableoid, oid, 0, 'ROUTINE', oid::regprocedure::text, pronamespace, proowner, proacl, 'f' FROM pg_proc WHERE proacl IS NOT NULL
    UNION ALL SELECT tableoid, oid, 0, 'TYPE', oid::regtype::text, typnamespace, typowner, typacl, 'T' FROM pg_type WHERE typacl IS NOT NULL
    UNION ALL SELECT tableoid, oid, 0, 'SCHEMA', quote_ident(nspname), oid, nspowner, nspacl, 'n' FROM pg_namespace
    UNION ALL SELECT tableoid, oid, 0, 'LANGUAGE', quote_ident(lanname), 0, lanowner, lanacl, 'l' FROM pg_language
    UNION ALL SELECT tableoid, oid, 0, 'FOREIGN SERVER', quote_ident(srvname), 0, srvowner, srvacl, 'S' FROM pg_foreign_server
    UNION ALL SELECT tableoid, oid, 0, 'FOREIGN DATA WRAPPER', quote_ident(fdwname), 0, fdwowner, fdwacl, 'F' FROM pg_foreign_data_wrapper
), origins AS (
    -- The first privileges of the schema public depend on the version.
    SELECT securables.*, (kind, path) = ('SCHEMA', 'public') AS is_public,
        CASE WHEN (kind, path) = ('SCHEMA', 'public') THEN 'user' WHEN oid < 16384 THEN 'system'
            WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, oid, 'e')) THEN 'extension' ELSE 'user' END AS origin
    FROM securables WHERE acl IS NOT NULL AND schema NOT IN ({TRIGGER_SCHEMAS})
    AND schema NOT IN (SELECT oid FROM pg_namespace WHERE nspname ~ '^(pg_toast|pg_temp|quartet$|information_schema$)')
), acls (kind, object, prefix, target, owner, acl, initial, grants, revokes, skips_owner) AS (
    -- A privilege on a function of PostgreSQL or of an extension may open the whole server.
    SELECT 'privileges', path, '', concat('(' || quote_ident(attname) || ') ', 'ON ', kind, ' ', path), owner, acl,
        coalesce(CASE WHEN origin <> 'user' THEN initprivs END, acldefault(defaults::"char", owner)),
        origin = 'user' OR origin = 'extension' AND kind IN ('TABLE', 'SEQUENCE', 'SCHEMA'), origin <> 'system', origin <> 'user' OR is_public
    FROM origins LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (class, oid, part)
    LEFT JOIN pg_attribute ON part <> 0 AND (attrelid, attnum) = (oid, part)
    UNION ALL SELECT 'default-privileges', name,
        concat('ALTER DEFAULT PRIVILEGES FOR ROLE ', name, ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, ' '),
        'ON ' || objects, defaclrole, defaclacl, CASE defaclnamespace WHEN 0 THEN acldefault(defaults::"char", defaclrole) END, true, true, false
    FROM pg_default_acl JOIN grantees ON grantees.oid = defaclrole JOIN (VALUES ('r', 'r', 'TABLES'), ('S', 's', 'SEQUENCES'),
        ('f', 'f', 'FUNCTIONS'), ('T', 'T', 'TYPES'), ('n', 'n', 'SCHEMAS'), ('L', 'L', 'LARGE OBJECTS')) AS kinds (code, defaults, objects)
        ON code = defaclobjtype::text
    -- spec.users says who may connect, and routers need temporary tables.
    UNION ALL SELECT 'privileges', 'database', '', 'ON DATABASE ' || here, datdba, datacl, NULL, true, true, true
    FROM pg_database, database WHERE datname = current_database()
), changes AS (
    SELECT acls.*, name, privilege, is_held, is_grantable FROM acls, LATERAL (
        SELECT coalesce(main, grantee) AS grantee, privilege_type AS privilege, bool_or(is_held) AS is_held,
            bool_or(is_held AND is_grantable) AS is_grantable FROM (
            SELECT *, true AS is_held FROM aclexplode(CASE WHEN cardinality(acl) > 0 THEN acl END)
            UNION ALL SELECT *, false FROM aclexplode(CASE WHEN cardinality(initial) > 0 THEN initial END)
        ) AS entries LEFT JOIN merged ON absorbed = grantee
        GROUP BY 1, 2 HAVING bool_and(is_held) OR NOT bool_or(is_held) OR bool_or(is_held AND is_grantable)
    ) AS entries JOIN grantees ON oid = grantee
    WHERE NOT (skips_owner AND grantee = coalesce((SELECT main FROM merged WHERE absorbed = owner), owner))
    AND privilege NOT IN ('CONNECT', 'TEMPORARY')
    AND (privilege <> 'MAINTAIN' OR (SELECT source_version FROM database) >= 17)
), memberships (role, member, options) AS (
    SELECT coalesce(groups.main, roleid), coalesce(members.main, member), CASE WHEN (SELECT source_version FROM database) >= 16
        THEN format(' WITH ADMIN %s, INHERIT %s, SET %s', bool_or(admin_option)::text,
            bool_or((to_jsonb(pg_auth_members) ->> 'inherit_option')::boolean)::text, bool_or((to_jsonb(pg_auth_members) ->> 'set_option')::boolean)::text)
        WHEN bool_or(admin_option) THEN ' WITH ADMIN OPTION' END
    FROM pg_auth_members LEFT JOIN merged AS groups ON groups.absorbed = roleid LEFT JOIN merged AS members ON members.absorbed = member
    GROUP BY 1, 2
    -- Nobody is a superuser here. The rights of all owners come closest, for its sessions, views and functions.
    -- A merged role does not get them, because the user's own code would have them, too.
    UNION ALL SELECT owner.oid, admin.oid, CASE WHEN (SELECT source_version FROM database) >= 16 THEN ' WITH ADMIN false, INHERIT true, SET true' END
    FROM roles AS admin, roles AS owner WHERE admin.was_superuser AND admin.is_actor AND owner.owns_objects AND admin.oid <> owner.oid
    AND NOT admin.is_merged AND (NOT owner.was_superuser OR admin.name = (SELECT owner FROM database))
    AND NOT EXISTS (SELECT FROM pg_auth_members WHERE (roleid, member) IN ((owner.oid, admin.oid), (admin.oid, owner.oid)))
), comments AS (
    SELECT identity, description, CASE WHEN objsubid > 0 THEN 'column ' || identity
        WHEN type = 'domain constraint' THEN (SELECT format('constraint %I on domain %s', conname, contypid::regtype) FROM pg_constraint WHERE oid = objoid)
        WHEN type = 'aggregate' THEN 'routine ' || identity
        ELSE translate(regexp_replace(type, '^table | object$', ''), '-', ' ') || ' ' || identity END AS target
    FROM (
        SELECT * FROM pg_description WHERE (objoid >= 16384 OR (classoid, objoid) = ('pg_namespace'::regclass, to_regnamespace('public')))
        AND classoid <> ALL ('{pg_extension,pg_event_trigger,pg_largeobject,pg_subscription}'::regclass[])
        AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (classoid, objoid, 'e')) OFFSET 0
    ) AS own, pg_identify_object(classoid, objoid, objsubid)
    WHERE identity !~ '^(quartet$|quartet[.]|quartet_shard on )|\mpg_temp'
), facts (step, kind, object, statement, undo, is_carried) AS (
    SELECT 1, 'role', roles.name, format('ALTER ROLE %I %s', roles.name, attribute), CASE attribute WHEN 'NOINHERIT'
        THEN format('ALTER ROLE %I INHERIT', roles.name) END, attribute = 'NOINHERIT' AND NOT is_limited
    FROM roles JOIN pg_roles USING (oid), unnest(ARRAY[CASE WHEN NOT rolinherit THEN 'NOINHERIT' END] || CASE WHEN is_user THEN ARRAY[
        CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
        CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, CASE WHEN rolreplication AND rolname <> session_user THEN 'REPLICATION' END,
        'CONNECTION LIMIT ' || nullif(rolconnlimit, -1), 'VALID UNTIL ' || quote_literal(nullif(rolvaliduntil, 'infinity'))] END) AS attribute
    WHERE attribute IS NOT NULL AND is_imported AND NOT is_merged
    -- The manager makes all users with `access: owner` members of their database's owner.
    UNION ALL SELECT 2, 'role', members.name, format('GRANT %I TO %I%s', groups.name, members.name, options),
        CASE WHEN NOT members.is_user OR groups.oid NOT IN (SELECT datdba FROM pg_database)
            OR EXISTS (SELECT FROM pg_auth_members AS levels WHERE levels.member = members.oid AND pg_get_userbyid(roleid) ~ '^granted:')
        THEN format('REVOKE %I FROM %I', groups.name, members.name) END,
        NOT members.is_limited
    FROM memberships JOIN roles AS groups ON groups.oid = role JOIN roles AS members ON members.oid = member
    -- Our other databases have roles of their own.
    WHERE (groups.is_imported OR members.is_imported) AND groups.name <> members.name
    UNION ALL SELECT 3, 'owner', path, format('ALTER %s %s OWNER TO %I', kind, path, name), NULL, NOT is_limited FROM (
        SELECT tableoid, oid, 'SCHEMA', quote_ident(nspname), nspowner FROM pg_namespace
        WHERE nspname !~ '^(pg_|quartet$|information_schema$)' AND (nspname, nspowner) <> ('public', 10) AND oid NOT IN ({TRIGGER_SCHEMAS})
        UNION ALL SELECT tableoid, oid, 'PUBLICATION', quote_ident(pubname), pubowner FROM pg_publication
        WHERE pubname !~ '^quartet_import_' AND NOT puballtables
        UNION ALL SELECT tableoid, oid, 'SERVER', quote_ident(srvname), srvowner FROM pg_foreign_server
    ) AS owned (class, id, kind, path, owner) JOIN roles ON oid = owner
    WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e'))
    UNION ALL SELECT 4, kind, object, CASE WHEN is_held
        THEN format('%sGRANT %s %s TO %s%s', prefix, privilege, target, name, CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END) ELSE revocation END,
        CASE WHEN is_held THEN revocation ELSE format('%sGRANT %s %s TO %s', prefix, privilege, target, name) END,
        CASE WHEN is_held THEN grants ELSE revokes END
    FROM changes, format('%sREVOKE %s %s FROM %s CASCADE', prefix, privilege, target, name) AS revocation
    UNION ALL SELECT 5, 'policy', format('%I on %s', polname, relations.name),
        format('ALTER POLICY %I ON %s TO %s', polname, relations.name,
            string_agg(DISTINCT grantee COLLATE "C", ', ' ORDER BY grantee COLLATE "C")), NULL, true
    FROM pg_policy JOIN relations ON relations.oid = polrelid, unnest(polroles) AS role,
        quote_ident(coalesce((SELECT name FROM roles WHERE oid = role), pg_get_userbyid(role))) AS grantee
    WHERE role <> 0 GROUP BY polname, relations.name
    UNION ALL SELECT 6, 'table', name::text, format('ALTER TABLE %s SET (%s%I = %L)', name, prefix, option_name, option_value),
        format('ALTER TABLE %s RESET (%s%I)', name, prefix, option_name), true
    FROM relations, LATERAL (SELECT '', relations.reloptions UNION ALL SELECT 'toast.', reloptions FROM pg_class WHERE oid = relations.reltoastrelid)
        AS parts (prefix, options), pg_options_to_table(options)
    WHERE relkind = 'r'
    UNION ALL SELECT 7, 'extension', extname, format('CREATE EXTENSION %I VERSION %L', extname, extversion), NULL, false FROM pg_extension
    UNION ALL SELECT 8, 'comment', identity, format('COMMENT ON %s IS %L', target, description), format('COMMENT ON %s IS NULL', target), true FROM comments
)
SELECT * FROM facts ORDER BY step
