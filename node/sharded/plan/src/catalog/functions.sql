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

-- PostgreSQL's own functions change only with a move, which runs this file again.
DO $$ BEGIN
  EXECUTE pg_catalog.format('CREATE OR REPLACE FUNCTION quartet.builtin_functions() RETURNS text LANGUAGE sql STABLE AS %L',
    pg_catalog.format('SELECT %L', pg_catalog.regexp_replace(
      quartet.reading_functions(ARRAY(SELECT proname FROM pg_catalog.pg_proc WHERE oid < 16384)), '-\S+ ?', '', 'g')));
END $$;
