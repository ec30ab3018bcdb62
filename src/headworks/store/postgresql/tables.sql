-- The shared store in a PostgreSQL database. Headworks runs this file when these tables are missing. An operator may do
-- so instead, with `psql --single-transaction --file tables.sql`, for a user who may not create a schema.
--
--   meta     one row: the identity of the history, its newest revision, and the revision up to which it was forgotten
--   entry    the newest state: one row for each key
--   history  one row for each change, with the entry before it
--   lease    the leases. A holder changes `beat` to keep its lease; a node that sees no other beat for the ttl ends it
--
-- Every commit locks the row of `meta` first, in a statement of its own, and numbers its revisions only then. So the order
-- of revisions is the order of commits. A sequence would not do: commits of higher numbers may become visible first, and
-- who follows the history would miss the others. The functions are VOLATILE, since only then each statement sees what was
-- committed while the function waited for the lock.
--
-- Nothing here outlives its transaction (no LISTEN, no prepared statements, no session locks): PgBouncer gives each
-- transaction another connection. A function whose meaning changes gets a new name, for nodes are updated one by one.

SELECT pg_advisory_xact_lock(5210446131);

DO $$ BEGIN
  IF to_regnamespace('headworks') IS NULL THEN
    CREATE SCHEMA headworks;
  END IF;
END $$;

CREATE TABLE IF NOT EXISTS headworks.meta (
  id int PRIMARY KEY CHECK (id = 1),
  format int NOT NULL,
  store_id text NOT NULL,
  epoch bigint NOT NULL,
  rev bigint NOT NULL,
  compact_rev bigint NOT NULL,
  lineage text NOT NULL,
  lossless_failover boolean NOT NULL DEFAULT false -- set by an operator whose standbys are synchronous
) WITH (fillfactor = 10, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

CREATE TABLE IF NOT EXISTS headworks.entry (
  key text COLLATE "C" PRIMARY KEY,
  value bytea NOT NULL,
  create_rev bigint NOT NULL,
  mod_rev bigint NOT NULL,
  version bigint NOT NULL,
  lease bigint NOT NULL
);
CREATE INDEX IF NOT EXISTS entry_lease ON headworks.entry (lease) WHERE lease <> 0;

CREATE TABLE IF NOT EXISTS headworks.history (
  rev bigint,
  at int,
  key text COLLATE "C" NOT NULL,
  value bytea NOT NULL,
  create_rev bigint NOT NULL,
  version bigint NOT NULL, -- 0: deleted
  lease bigint NOT NULL,
  old_value bytea,
  old_create_rev bigint,
  old_mod_rev bigint,
  old_version bigint,
  old_lease bigint,
  PRIMARY KEY (rev, at)
);

CREATE TABLE IF NOT EXISTS headworks.lease (id bigint PRIMARY KEY, ttl_s float8 NOT NULL, beat bigint NOT NULL);

-- Changes when the tables are a copy of others, and when a standby became the primary: then commits may be missing that
-- nodes have seen. It is the server, the database, the table and the timeline of the write-ahead log.
CREATE OR REPLACE FUNCTION headworks.lineage_1() RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN concat_ws('/', (pg_control_system()).system_identifier,
                   (SELECT oid FROM pg_database WHERE datname = current_database()), 'headworks.meta'::regclass::oid,
                   left(pg_walfile_name(pg_current_wal_lsn()), 8));
END $$;

-- Makes this transaction durable before it is answered, whatever the defaults of the database are: also on
-- synchronous standbys. A wait for them that is cancelled is only a warning, which the caller has to get.
CREATE OR REPLACE FUNCTION headworks.durable_1() RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  IF current_setting('synchronous_commit') <> 'remote_apply' THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  PERFORM set_config('client_min_messages', 'warning', true);
END $$;

-- Locks the store for this transaction and returns where it stands. `seen_id` and so on are the newest place that the caller knows. If
-- the store is behind it, or of another lineage, commits were lost: a new epoch begins, far above all lost revisions.
-- With `lossless_failover` another timeline alone is no sign of that.
CREATE OR REPLACE FUNCTION headworks.lock_1(seen_id text, seen_epoch bigint, seen_rev bigint) RETURNS headworks.meta
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  place headworks.meta;
  lineage_now text;
  base bigint;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'the store needs the isolation level "read committed"' USING ERRCODE = 'feature_not_supported';
  END IF;
  PERFORM headworks.durable_1();
  PERFORM set_config('lock_timeout', '4s', true);
  SELECT * INTO STRICT place FROM headworks.meta FOR UPDATE;
  lineage_now := headworks.lineage_1();
  IF place.lineage <> lineage_now AND place.lossless_failover AND left(place.lineage, -8) = left(lineage_now, -8) THEN
    UPDATE headworks.meta SET lineage = lineage_now RETURNING * INTO place;
  END IF;
  IF place.lineage <> lineage_now
     OR (place.store_id = seen_id AND (place.epoch, place.rev) < (seen_epoch, seen_rev)) THEN
    base := greatest(place.rev, CASE place.store_id WHEN seen_id THEN seen_rev END) + 1000000;
    UPDATE headworks.meta m
      SET epoch = greatest(m.epoch, CASE m.store_id WHEN seen_id THEN seen_epoch END) + 1,
          rev = base, compact_rev = base, lineage = lineage_now
      RETURNING * INTO place;
  END IF;
  RETURN place;
END $$;

-- Does many jobs in one commit, each on its own as if it were alone. How they are written: requests.py. Answers one row for
-- each job (`op` is null), and before it one for each entry that its operation `op` has read.
CREATE OR REPLACE FUNCTION headworks.commit_1(
  jobs jsonb, contents bytea[], lease_keys_max int, seen_id text, seen_epoch bigint, seen_rev bigint
) RETURNS TABLE (
  store_id text, epoch bigint, rev bigint, job int, op int, outcome text, counts int[],
  key text, value bytea, create_rev bigint, mod_rev bigint, version bigint, lease bigint
) LANGUAGE plpgsql VOLATILE AS $$
#variable_conflict use_column
DECLARE
  place headworks.meta := headworks.lock_1(seen_id, seen_epoch, seen_rev);
  request jsonb;
  branch jsonb;
  step jsonb;
  was headworks.entry;
  content bytea;
  lease_id bigint;
  changes int;
BEGIN
  store_id := place.store_id;
  epoch := place.epoch;
  rev := place.rev;
  FOR number IN 0 .. jsonb_array_length(jobs) - 1 LOOP
    request := jobs->number;
    job := number;
    outcome := 'then';
    IF request ? 'end' THEN
      lease_id := request->>'end';
      DELETE FROM headworks.lease l WHERE l.id = lease_id AND l.beat = coalesce((request->>'beat')::bigint, l.beat);
      IF FOUND THEN
        SELECT coalesce(jsonb_agg(jsonb_build_array('delete', e.key) ORDER BY e.key), '[]') INTO branch
          FROM headworks.entry e WHERE e.lease = lease_id AND e.lease <> 0;
      ELSE
        outcome := 'no lease';
      END IF;
    ELSE
      branch := request->'if';
      FOR at IN 0 .. jsonb_array_length(branch) - 1 LOOP
        step := branch->at;
        SELECT * INTO was FROM headworks.entry e WHERE e.key = step->>1;
        IF (step->>2)::bigint <> coalesce(CASE step->>0 WHEN 'lease' THEN was.lease ELSE was.create_rev END, 0) THEN
          outcome := 'else';
          EXIT;
        END IF;
      END LOOP;
      branch := request->outcome;
      IF request ? 'leases' THEN
        outcome := coalesce(headworks.lease_problem_1(branch, lease_keys_max), outcome);
      END IF;
    END IF;

    counts := '{}';
    changes := 0;
    IF outcome IN ('then', 'else') THEN
      FOR at IN 0 .. jsonb_array_length(branch) - 1 LOOP
        step := branch->at;
        op := at;
        CASE step->>0
          WHEN 'put' THEN
            content := contents[(step->>2)::int];
            lease_id := step->>3;
            SELECT * INTO was FROM headworks.entry e WHERE e.key = step->>1;
            IF FOUND THEN
              UPDATE headworks.entry e
                SET value = content, mod_rev = place.rev + 1, version = was.version + 1, lease = lease_id
                WHERE e.key = was.key;
            ELSE
              INSERT INTO headworks.entry VALUES (step->>1, content, place.rev + 1, place.rev + 1, 1, lease_id);
            END IF;
            INSERT INTO headworks.history VALUES (
              place.rev + 1, changes, step->>1, content, coalesce(was.create_rev, place.rev + 1),
              coalesce(was.version, 0) + 1, lease_id, was.value, was.create_rev, was.mod_rev, was.version, was.lease);
            changes := changes + 1;
            counts := counts || 1;
          WHEN 'delete' THEN
            DELETE FROM headworks.entry e WHERE e.key = step->>1 RETURNING * INTO was;
            IF FOUND THEN
              INSERT INTO headworks.history VALUES (place.rev + 1, changes, was.key, '', 0, 0, 0,
                                                    was.value, was.create_rev, was.mod_rev, was.version, was.lease);
              changes := changes + 1;
              counts := counts || 1;
            ELSE
              counts := counts || 0;
            END IF;
          WHEN 'get' THEN
            FOR key, value, create_rev, mod_rev, version, lease IN
              SELECT * FROM headworks.entry e WHERE e.key = step->>1
            LOOP
              RETURN NEXT;
            END LOOP;
          WHEN 'list' THEN
            FOR key, value, create_rev, mod_rev, version, lease IN
              SELECT * FROM headworks.entry e WHERE e.key >= step->>1 AND e.key < step->>2 AND e.key > step->>3
                ORDER BY e.key LIMIT (step->>4)::bigint
            LOOP
              RETURN NEXT;
            END LOOP;
        END CASE;
      END LOOP;
    END IF;
    IF changes > 0 THEN
      place.rev := place.rev + 1;
    END IF;
    rev := place.rev;
    op := NULL;
    key := NULL;
    value := NULL;
    RETURN NEXT;
  END LOOP;
  UPDATE headworks.meta m SET rev = place.rev WHERE m.rev <> place.rev;
END $$;

-- Why the puts of a branch cannot have their leases; null when they can.
CREATE OR REPLACE FUNCTION headworks.lease_problem_1(branch jsonb, lease_keys_max int) RETURNS text
LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  wanted record;
BEGIN
  FOR wanted IN
    SELECT (one.value->>3)::bigint AS id, array_agg(one.value->>1) AS keys FROM jsonb_array_elements(branch) one
      WHERE one.value->>0 = 'put' AND one.value->>3 <> '0' GROUP BY 1
  LOOP
    IF NOT EXISTS (SELECT FROM headworks.lease l WHERE l.id = wanted.id) THEN
      RETURN 'no lease';
    END IF;
    IF cardinality(wanted.keys) + (SELECT count(*) FROM headworks.entry e WHERE e.lease = wanted.id AND e.lease <> 0
                                   AND e.key <> ALL (wanted.keys)) > lease_keys_max THEN
      RETURN 'too many keys';
    END IF;
  END LOOP;
  RETURN NULL;
END $$;

-- Begins a lease, or keeps it if `new_ttl_s` is null. Returns its ttl, or null if it has ended. `new_beat` is a random
-- number: a counter might repeat a number after a crash, and the lease would look as if no client kept it.
CREATE OR REPLACE FUNCTION headworks.beat_1(lease_id bigint, new_beat bigint, new_ttl_s float8) RETURNS float8
LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  PERFORM headworks.durable_1();
  IF new_ttl_s IS NULL THEN
    UPDATE headworks.lease l SET beat = new_beat WHERE l.id = lease_id RETURNING l.ttl_s INTO new_ttl_s;
  ELSE
    INSERT INTO headworks.lease VALUES (lease_id, new_ttl_s, new_beat);
  END IF;
  RETURN new_ttl_s;
END $$;

-- Forgets the history up to `upto`, and removes some rows of what is forgotten. Returns whether more are left.
CREATE OR REPLACE FUNCTION headworks.compact_1(
  upto bigint, seen_id text, seen_epoch bigint, seen_rev bigint
) RETURNS boolean LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  place headworks.meta;
  first bigint;
BEGIN
  SELECT * INTO STRICT place FROM headworks.meta;
  IF upto > place.compact_rev THEN
    place := headworks.lock_1(seen_id, seen_epoch, seen_rev);
    UPDATE headworks.meta m SET compact_rev = greatest(m.compact_rev, least(upto, m.rev)) RETURNING * INTO place;
  END IF;
  IF NOT pg_try_advisory_xact_lock(5210446132) THEN
    RETURN false; -- another node removes them
  END IF;
  SELECT min(h.rev) INTO first FROM headworks.history h;
  DELETE FROM headworks.history h WHERE h.rev <= least(place.compact_rev, first + 2000);
  RETURN coalesce(first + 2000 < place.compact_rev, false);
END $$;

INSERT INTO headworks.meta
  SELECT 1, 1, replace(gen_random_uuid()::text, '-', ''), 1, 0, 0, headworks.lineage_1() ON CONFLICT DO NOTHING;
