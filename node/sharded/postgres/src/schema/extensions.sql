-- Creates the extension `quartet.extension` so that its script finds no user's object.
--
-- The script runs as the superuser. Its search path has `public` and the schemas of the extensions that it needs, where a
-- user's function or operator could be a better match than the one that it means. So these schemas are renamed, and each
-- gets a stand-in with the superuser's objects. Afterwards all objects go back. No other session sees any of that.
DECLARE
    extensions name[];
    schemas name[];
    wanted name;
    hidden oid[];
    names name[];
    stand_ins oid[] := '{}';
    place record;
    number int;
BEGIN
    -- Shorter than the default `deadlock_timeout`, so that this transaction gives way, and not a user's.
    SET LOCAL lock_timeout = '500ms';
    LOCK pg_extension, pg_namespace IN SHARE ROW EXCLUSIVE MODE;

    WITH RECURSIVE needed (name) AS (
        SELECT current_setting('quartet.extension')::name COLLATE "C"
        UNION SELECT unnest(requires) FROM needed JOIN pg_available_extension_versions USING (name)
    )
    SELECT array_agg(DISTINCT name), array_agg(DISTINCT schema) FILTER (WHERE schema IS NOT NULL) || 'public'::name
    INTO extensions, schemas FROM needed LEFT JOIN pg_available_extension_versions USING (name);

    -- The lock does not wait for DDL that has run, but not committed yet. Such DDL could bring a user's schema into the
    -- search path at any moment. An insert of the same name waits for it, and is undone.
    FOREACH wanted IN ARRAY extensions LOOP
        BEGIN
            INSERT INTO pg_extension (oid, extname, extowner, extnamespace, extrelocatable, extversion) VALUES (0, wanted, 0, 0, false, '');
            RAISE unique_violation;
        EXCEPTION WHEN unique_violation THEN NULL;
        END;
    END LOOP;
    FOREACH wanted IN ARRAY schemas LOOP
        BEGIN
            INSERT INTO pg_namespace (oid, nspname, nspowner) VALUES (0, wanted, 0);
            RAISE unique_violation;
        EXCEPTION WHEN unique_violation THEN NULL;
        END;
    END LOOP;

    SELECT array_agg(oid), array_agg(nspname) INTO hidden, names FROM pg_namespace
    WHERE nspname NOT IN ('pg_catalog', 'quartet')
        AND (nspname = ANY (schemas) OR oid IN (SELECT extnamespace FROM pg_extension WHERE extname = ANY (extensions)));

    FOR number IN 1 .. coalesce(cardinality(hidden), 0) LOOP
        -- Locks the schema. A DROP SCHEMA that has begun would otherwise miss the new objects, and leave them without one.
        EXECUTE format('COMMENT ON SCHEMA %I IS %L', names[number], obj_description(hidden[number], 'pg_namespace'));
        UPDATE pg_namespace SET nspname = 'pg_hidden_' || oid WHERE oid = hidden[number];
        EXECUTE format('CREATE SCHEMA %I', names[number]);
        stand_ins := stand_ins || quote_ident(names[number])::regnamespace::oid;
    END LOOP;

    FOR place IN SELECT fktable, home.fkcols[1] AS home, owner.fkcols[1] AS owner
        FROM pg_get_catalog_foreign_keys() AS home JOIN pg_get_catalog_foreign_keys() AS owner USING (fktable)
        WHERE home.pktable = 'pg_namespace'::regclass AND owner.fkcols[1] LIKE '%owner'
    LOOP
        EXECUTE format('UPDATE %s SET %2$I = $2[array_position($1, %2$I)] WHERE %2$I = ANY ($1) AND (%3$I = $3 OR %4$L)',
            place.fktable, place.home, place.owner, place.fktable = 'pg_extension'::regclass)
        USING hidden, stand_ins, current_user::regrole::oid;
    END LOOP;

    SET LOCAL search_path = public;
    EXECUTE pg_catalog.format('CREATE EXTENSION IF NOT EXISTS %I CASCADE', pg_catalog.current_setting('quartet.extension'));
    SET LOCAL search_path = pg_catalog, pg_temp;

    FOR place IN SELECT fktable, fkcols[1] AS home FROM pg_get_catalog_foreign_keys() WHERE pktable = 'pg_namespace'::regclass LOOP
        EXECUTE format('UPDATE %s SET %2$I = $2[array_position($1, %2$I)] WHERE %2$I = ANY ($1)', place.fktable, place.home)
        USING stand_ins, hidden;
    END LOOP;
    UPDATE pg_depend SET refobjid = hidden[array_position(stand_ins, refobjid)]
    WHERE refclassid = 'pg_namespace'::regclass AND refobjid = ANY (stand_ins);

    FOR number IN 1 .. cardinality(stand_ins) LOOP
        EXECUTE format('DROP SCHEMA %I', names[number]);
        UPDATE pg_namespace SET nspname = names[number] WHERE oid = hidden[number];
    END LOOP;
END
