-- Reads node trees, in which PostgreSQL stores expressions.

-- The kind and the OID of each function and relation in it.
CREATE OR REPLACE FUNCTION quartet.named_in(tree text) RETURNS SETOF text[] LANGUAGE sql IMMUTABLE AS $$
  SELECT pg_catalog.regexp_matches(tree, ':(funcid|opfuncid|aggfnoid|winfnoid|relid) ([0-9]+)', 'g')
$$;

-- Whether it reads the shard's own time. 1299 is `now`, and 2647 `transaction_timestamp`. Regular expressions are slow.
CREATE OR REPLACE FUNCTION quartet.reads_clock(tree text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
  SELECT strpos(tree, ':funcid 1299 ') > 0 OR strpos(tree, ':funcid 2647 ') > 0
    OR strpos(tree, 'SQLVALUEFUNCTION') > 0 AND tree ~ 'SQLVALUEFUNCTION :op [0-8] '
$$;

