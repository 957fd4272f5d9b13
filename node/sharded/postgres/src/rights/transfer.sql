-- Gives the database to its owner, and takes all rights from users whose level is new.
-- Those who become `granted` lose only what their earlier level has given them.
DECLARE
    owner regrole := quote_ident(current_setting('quartet.owner'));
    lowered regrole[] := ARRAY(SELECT oid FROM pg_roles WHERE rolname = ANY (current_setting('quartet.lowered')::text[]));
    granted regrole[] := ARRAY(SELECT oid FROM pg_roles WHERE rolname = ANY (current_setting('quartet.granted')::text[]));
    -- The memberships that the settings give, such as those for a user's other databases, as `USER ROLE`.
    kept text[] := current_setting('quartet.kept');
    -- Whether its owners have, or last had, this database through `alsoDatabases`.
    is_marked bool := current_setting('quartet.marked');
    previous oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
    were_owners regrole[] := ARRAY(SELECT role FROM unnest(granted) AS role WHERE pg_has_role(role, previous, 'MEMBER'));
    others text[];
    former regrole;
    command text;
BEGIN
    FOR command IN SELECT format('REVOKE %s FROM %s CASCADE; ALTER ROLE %2$s IN DATABASE %I RESET role', roleid::regrole, member::regrole, current_database())
        FROM pg_auth_members WHERE roleid = ANY (were_owners) AND roleid = previous OR member = ANY (granted)
            AND (roleid IN (SELECT datdba FROM pg_database) OR pg_get_userbyid(roleid) ~ '^(readOnly|readWrite|granted):')
            AND format('%s %s', pg_get_userbyid(member), pg_get_userbyid(roleid)) <> ALL (kept)
    LOOP
        EXECUTE command;
    END LOOP;

    -- REASSIGN OWNED also takes the other databases of a role.
    others := ARRAY(SELECT format('ALTER DATABASE %I OWNER TO %s', datname, datdba::regrole) FROM pg_database
                    WHERE datname <> current_database());
    FOR former IN SELECT oid FROM pg_roles WHERE oid <> owner AND NOT rolsuper
        AND (oid = ANY (lowered || were_owners) OR rolname ~ '^owner:' OR oid = previous)
        -- A user's functions must never run as the superuser.
        AND owner <> current_user::regrole
    LOOP
        EXECUTE format('REASSIGN OWNED BY %s TO %s', former, owner);
        UPDATE pg_extension SET extowner = owner WHERE extowner = former;
        IF pg_has_role(owner, former, 'MEMBER') THEN
            EXECUTE format('REVOKE %s FROM %s; ALTER ROLE %2$s IN DATABASE %I RESET role', former, owner, current_database());
        END IF;
    END LOOP;
    FOREACH command IN ARRAY others || format('ALTER DATABASE %I OWNER TO %s', current_database(), owner) || ARRAY(
        SELECT format('REVOKE %s FROM %s CASCADE; ALTER ROLE %2$s IN DATABASE %I RESET role', roleid::regrole, member::regrole, current_database())
        FROM pg_auth_members WHERE roleid = ANY (lowered)
            OR member = ANY (lowered) AND format('%s %s', pg_get_userbyid(member), pg_get_userbyid(roleid)) <> ALL (kept)
        -- The membership may have ended with another database.
        UNION SELECT format('ALTER ROLE %s IN DATABASE %I RESET role', setrole::regrole, datname)
        FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase
        WHERE datname = current_database() AND 'role=' || pg_get_userbyid(previous) = ANY (setconfig)
            AND CASE WHEN setrole <> 0 THEN is_marked AND previous <> owner OR NOT pg_has_role(setrole, previous, 'MEMBER') END
        UNION SELECT format('REVOKE ALL ON %s FROM %s CASCADE', object, refobjid::regrole)
        FROM pg_shdepend, pg_database, LATERAL (SELECT CASE
            WHEN (dbid, classid) = (oid, 'pg_class'::regclass) THEN objid::regclass::text
            WHEN (dbid, classid) = (oid, 'pg_namespace'::regclass) THEN 'SCHEMA ' || objid::regnamespace
            WHEN (objid, classid) = (oid, 'pg_database'::regclass) THEN format('DATABASE %I', datname) END) AS named (object)
        WHERE datname = current_database() AND deptype = 'a' AND refobjid = ANY (lowered) AND object IS NOT NULL
        UNION SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s %s REVOKE ALL ON %s FROM %s',
            defaclrole::regrole, 'IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, objects, grantee::regrole)
        FROM pg_default_acl, aclexplode(defaclacl), (VALUES ('r', 'TABLES'), ('S', 'SEQUENCES'), ('n', 'SCHEMAS')) AS kinds (kind, objects)
        WHERE defaclobjtype::text = kind AND grantee = ANY (lowered) AND grantee <> defaclrole)
    LOOP
        EXECUTE command;
    END LOOP;
END
