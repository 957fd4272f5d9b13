
-- Sequences for statements and code that run on another shard than 0. After a change, increase `VERSION`.
--
-- On those shards, defaults and functions call `quartet.nextval`. It takes its values from a cursor, which no exception
-- handler rewinds. Without one, it fails: the router takes a value on shard 0, and runs the statement again.
CREATE OR REPLACE FUNCTION quartet.ask_for(sequence regclass) RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RAISE assert_failure USING SCHEMA = 'quartet', CONSTRAINT = 'quartet_lent_' || sequence::oid, HINT = sequence::text,
    MESSAGE = 'on this shard, this code cannot get a value of a sequence';
END $$;

-- NULL if there is none. Any user can declare a cursor of this name, and FETCH would run its query with the rights of the
-- function that needs the value. So the cursor must be exactly as the router declares it.
CREATE OR REPLACE FUNCTION quartet.lent(sequence regclass, step int) RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  loan refcursor := 'quartet_lent_' || sequence::oid;
  value bigint;
BEGIN
  IF EXISTS (SELECT FROM pg_cursors WHERE name = loan::text AND statement ~
      '^DECLARE "quartet_lent_[0-9]+" SCROLL CURSOR FOR SELECT [*] FROM pg_catalog[.]unnest[(]''[{][-0-9,]*[}]''::bigint[[][]][)]$') THEN
    FETCH RELATIVE step FROM loan INTO value;
  END IF;
  RETURN value;
END $$;

-- With `quartet.key` also between statements, because deferred triggers must not use the shard's own sequences.
CREATE OR REPLACE FUNCTION quartet.borrows() RETURNS boolean STABLE
RETURN (current_setting('quartet.confined', true) = 'on' OR current_setting('quartet.lending', true) <> '') IS TRUE;

CREATE OR REPLACE FUNCTION quartet.nextval(sequence regclass) RETURNS bigint STRICT
RETURN CASE WHEN quartet.borrows() AND has_sequence_privilege(sequence, 'USAGE, UPDATE')
  THEN coalesce(quartet.lent(sequence, 1), quartet.ask_for(sequence)) ELSE nextval(sequence) END;

CREATE OR REPLACE FUNCTION quartet.currval(sequence regclass) RETURNS bigint STRICT LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT quartet.borrows() OR NOT has_sequence_privilege(sequence, 'USAGE, SELECT') THEN
    RETURN currval(sequence);
  ELSIF quartet.lent(sequence, 0) IS NULL THEN
    RAISE assert_failure USING SCHEMA = 'quartet', HINT = 'Take the value in a statement before, and pass it on.',
      MESSAGE = format('on this shard, currval of %s must follow nextval in the same statement', sequence);
  END IF;
  RETURN quartet.lent(sequence, 0);
END $$;

-- An identity column has no default that could be changed. The shard's own sequence, which does not count, is kept just
-- above `mark`, so that its values can be told from given ones. Returns NULL for a given value, and otherwise whether it
-- had the mark.
CREATE OR REPLACE FUNCTION quartet.rewind_identity(sequence regclass, value bigint) RETURNS boolean LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  mark CONSTANT bigint := 2147400000;
  is_marked boolean := value BETWEEN mark + 1 AND mark + 1000;
  is_drawn boolean := false;
BEGIN
  -- Only the table's owner can make this true on shard 0.
  PERFORM FROM pg_depend JOIN pg_trigger ON tgrelid = refobjid JOIN pg_sequence ON seqrelid = objid
    WHERE classid = 'pg_class'::regclass AND objid = sequence AND deptype = 'i' AND tgfoid = 'quartet.lend_identities'::regproc
      AND seqmin <= mark AND seqmax > mark + 1000 AND seqincrement BETWEEN 1 AND 100;
  BEGIN
    is_drawn := value = currval(sequence) AND value <> mark;
  EXCEPTION WHEN object_not_in_prerequisite_state THEN NULL;
  END;
  IF (is_drawn OR is_marked) IS NOT TRUE THEN
    RETURN NULL;
  ELSIF NOT FOUND OR NOT is_drawn THEN
    RAISE assert_failure USING SCHEMA = 'quartet', HINT = 'Insert the row with a statement of its own.',
      MESSAGE = format('on this shard, this statement cannot get a value of %s', sequence);
  END IF;
  PERFORM setval(sequence, mark);
  RETURN is_marked;
END $$;

-- The value for the row. It reads the cursor with its caller's rights.
CREATE OR REPLACE FUNCTION quartet.lent_identity(sequence regclass, value bigint) RETURNS bigint LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  is_marked boolean := quartet.rewind_identity(sequence, value);
BEGIN
  IF is_marked IS NULL THEN
    RETURN value;
  END IF;
  RETURN coalesce(CASE WHEN is_marked THEN quartet.lent(sequence, 1) END, quartet.ask_for(sequence));
END $$;

CREATE OR REPLACE FUNCTION quartet.lend_identities() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  field name;
  sequence oid;
  value bigint;
BEGIN
  FOR field, sequence IN SELECT attname, objid FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
    WHERE refclassid = 'pg_class'::regclass AND refobjid = TG_RELID AND classid = refclassid AND deptype = 'i' AND attidentity <> ''
  LOOP
    EXECUTE format('SELECT ($1).%I', field) INTO value USING NEW;
    NEW := jsonb_populate_record(NEW, jsonb_build_object(field, quartet.lent_identity(sequence, value)));
  END LOOP;
  RETURN NEW;
END $$;

-- After the statement. Its locks show whether it has used what counts only on shard 0.
CREATE OR REPLACE FUNCTION quartet.check_lending() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  used text;
BEGIN
  SELECT coalesce(relation::regclass::text, 'an advisory lock') INTO used FROM pg_locks
  WHERE pid = pg_backend_pid() AND (locktype = 'advisory' OR relation = 'pg_largeobject'::regclass
    OR mode IN ('AccessShareLock', 'RowExclusiveLock')
      AND (SELECT relkind = 'S' AND relpersistence <> 't' FROM pg_class WHERE oid = relation)
      AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_trigger ON tgrelid = refobjid
        WHERE classid = 'pg_class'::regclass AND objid = relation AND deptype = 'i' AND tgenabled = 'O'
          AND tgfoid = 'quartet.lend_identities'::regproc AND current_setting('quartet.lending') = 'on' OFFSET 0));
  IF FOUND THEN
    PERFORM pg_advisory_unlock_all();
    RAISE assert_failure USING SCHEMA = 'quartet', MESSAGE = format('on this shard, this statement cannot use %s', used),
      HINT = 'It needs shard 0. Take the value or the lock in a statement before, and pass it on.';
  END IF;
END $$;
