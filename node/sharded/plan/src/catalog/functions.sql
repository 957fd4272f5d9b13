-- The names of the functions that only read, as `schema/functions.rs` takes them. All functions of a name must agree.
--
-- A stable function can depend on settings, which all shards share, or on its server. Compiled functions of the second kind
-- are unsafe for parallel queries, lack arguments, use an OID, or have PostgreSQL's prefix for administration. The router
-- itself checks the bodies of functions in SQL and PL/pgSQL.
CREATE OR REPLACE FUNCTION quartet.reading_functions(names name[]) RETURNS text LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp AS $$
BEGIN RETURN (SELECT string_agg(kind || proname, ' ' ORDER BY proname) FROM (
  SELECT proname, CASE
    WHEN NOT bool_and(provolatile <> 'v' AND prokind <> 'p' AND (prokind <> 'a' OR p.oid < 16384) AND CASE
      WHEN p.oid >= 16384 AND lanname IN ('sql', 'plpgsql') THEN true
      -- A binary value can contain OIDs, and the name of a WAL file has the server's timeline.
      WHEN p.oid IN (SELECT typsend FROM pg_type WHERE oid < 16384) OR proname ~ '^pg_walfile' THEN false
      ELSE provolatile = 'i' OR proparallel = 's' AND pronargs > 0 AND proname !~ '^pg_' END
      AND NOT (array_remove(array_remove(proargtypes::oid[], 'regconfig'::regtype), 'regdictionary'::regtype) || prorettype)
        && '{oid,oidvector,xid,xid8,cid,tid,aclitem,aclitem[],refcursor,regclass,regcollation,regconfig,regdictionary,regnamespace,
          regoper,regoperator,regproc,regprocedure,regrole,regtype,internal,cstring,trigger}'::regtype[]::oid[]) THEN '-'
    WHEN bool_or(prokind <> 'f' OR proretset) THEN '*'
    WHEN bool_or(proargtypes[0] IN ('regconfig'::regtype, 'regdictionary'::regtype)) THEN '@'
    ELSE '=' END AS kind
  FROM pg_proc AS p JOIN pg_language ON pg_language.oid = prolang
  WHERE proname = ANY (names) AND proname !~ ' ' AND pronamespace <> 'quartet'::regnamespace GROUP BY proname) AS kinds);
END $$;

-- The names of PostgreSQL's own functions that users have also given to something that the router cannot treat alike.
CREATE OR REPLACE FUNCTION quartet.overloaded_functions() RETURNS text LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET enable_nestloop = on AS $$
BEGIN
-- Most databases have none, and the query below takes long to plan.
IF (SELECT count(*) = 0 FROM pg_proc WHERE oid::int8 < 16384
    AND proname = ANY (ARRAY(SELECT proname FROM pg_proc WHERE oid >= 16384 AND pronamespace <> 'quartet'::regnamespace))) THEN
  RETURN NULL;
END IF;

RETURN (SELECT string_agg(DISTINCT own.proname::text, ' ' ORDER BY own.proname::text)
  FROM pg_proc AS own
  JOIN pg_proc AS builtin ON builtin.proname = own.proname AND builtin.oid < 16384
  JOIN pg_namespace ON pg_namespace.oid = own.pronamespace
  JOIN pg_language ON pg_language.oid = own.prolang
  JOIN pg_type AS result ON result.oid = own.prorettype
  LEFT JOIN pg_aggregate ON aggfnoid = own.oid
  WHERE own.oid >= 16384 AND nspname <> 'quartet' AND nspname !~ '^pg_temp_' AND own.prokind <> 'p' AND NOT CASE
    WHEN own.prokind <> builtin.prokind OR own.proretset AND NOT builtin.proretset THEN false
    -- The last is a copy of PostgreSQL's function, such as `gen_random_uuid` of pgcrypto.
    WHEN own.prokind = 'f' THEN own.provolatile = 'i'
      OR own.provolatile = 's' AND lanname IN ('sql', 'plpgsql')
      OR lanname = 'c' AND own.proparallel = 's' AND own.proargtypes = builtin.proargtypes
    WHEN own.prokind <> 'a' OR own.pronargs <> 1 OR own.prorettype <> own.proargtypes[0] THEN false
    -- It declares that it returns the first value in some order.
    WHEN own.proname IN ('min', 'max') THEN aggsortop <> 0
    -- The router merges no sums of such a type. It asks the shards for them before it knows that.
    ELSE own.proname IN ('sum', 'avg') AND result.oid >= 16384 AND result.typtype <> 'd' AND EXISTS (
      SELECT FROM pg_proc WHERE (proname, pronamespace, prorettype) = ('sum', own.pronamespace, own.prorettype)
        AND proargtypes = own.proargtypes) END);
END $$;

-- PostgreSQL's own functions change only with a move, which runs this file again.
DO $$ BEGIN
  EXECUTE pg_catalog.format('CREATE OR REPLACE FUNCTION quartet.builtin_functions() RETURNS text LANGUAGE sql STABLE AS %L',
    pg_catalog.format('SELECT %L', pg_catalog.regexp_replace(
      quartet.reading_functions(ARRAY(SELECT proname FROM pg_catalog.pg_proc WHERE oid < 16384)), '-\S+ ?', '', 'g')));
END $$;
