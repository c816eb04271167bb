-- Grains' rows and their index entries, and how commits write them. All of it can be made again from the grains.
--
-- Locks are taken in this order, so nothing deadlocks: a type's row in row_tables, grains by ID, the barrier, rows.
-- A row and its entries are written only under its grain's lock, or else with SKIP LOCKED.

-- One row. It is apart from granary.migrations, because hosts of earlier releases refuse a higher version there.
CREATE TABLE granary.row_schema (version int PRIMARY KEY);
INSERT INTO granary.row_schema VALUES (1);

-- The rows of one type, from the deploy that gave it a row until the one that takes it away.
CREATE TABLE granary.row_tables (
    id bigint PRIMARY KEY,
    -- NULL once the table is dropped, and only waits for its rows to be deleted.
    kind text COLLATE "C" UNIQUE,
    -- Grains of earlier revisions belong to a deleted type.
    since bigint NOT NULL,
    -- The key after which the existing grains have yet to be read; NULL when all are.
    loaded_to bytea,
    -- A new row is refused if its host had an earlier version of the table of revisions, which may lack a unique index.
    fence bigint NOT NULL DEFAULT 0,
    -- When a host last said that the type has a row.
    used_at timestamptz NOT NULL DEFAULT now(),
    -- The host that loads or indexes rows, so that the others do not repeat its work.
    worker bigint,
    worked_at timestamptz,
    -- Names the change feed's positions, which are valid on the server that lineage describes.
    list bigint NOT NULL,
    lineage text NOT NULL,
    -- Added to transaction IDs, so that changes keep ascending on a server with lower ones.
    shift bigint NOT NULL DEFAULT 0,
    -- The last deletion that is no longer kept.
    purged_change bigint NOT NULL DEFAULT 0,
    purged_tie bigint NOT NULL DEFAULT 0,
    purged_at timestamptz NOT NULL DEFAULT now()
);

-- The indexes that some host has in its layout, without the primary one.
CREATE TABLE granary.row_indexes (
    tab bigint NOT NULL,
    id bigint NOT NULL,
    used_at timestamptz NOT NULL DEFAULT now(),
    -- The highest check for duplicates that has begun, and the highest that has found none.
    begun bigint NOT NULL DEFAULT 0,
    passed bigint NOT NULL DEFAULT 0,
    -- A check with a lower number is from before the index was last dropped.
    first_check bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (tab, id)
);

-- Marks the unique indexes that values have entered without a claim, until the next check for duplicates begins.
-- Each connection has its own row, so commits do not wait for each other here.
CREATE TABLE granary.row_unclaimed (
    tab bigint NOT NULL,
    id bigint NOT NULL,
    backend int NOT NULL,
    PRIMARY KEY (tab, id, backend)
);

CREATE TABLE granary.rows (
    tab bigint NOT NULL,
    -- Changes whenever json or wanted does.
    version bigint NOT NULL,
    -- The start of the hash of the module that has written the row; 0 without a row method, NULL without a grain.
    module bigint,
    shape bigint NOT NULL,
    -- The place in the change feed: the transaction that last changed json, and the start of the grain's ID.
    change bigint,
    tie bigint NOT NULL,
    changed_at timestamptz,
    -- 0: no grain. 1: its revision has no row method. 2: json is its row. 3: its row method has returned null.
    content smallint NOT NULL,
    key bytea NOT NULL,
    -- The indexes that json has been entered into, in ascending order.
    indexes bigint[],
    -- Each is an index's ID and the encoded values, or the ID and 0xff if the row lacks the index's fields. A row that
    -- lacks those of the primary index, whose ID is 0, is in no index.
    entries bytea[] NOT NULL,
    -- The values that a turn has announced, in the same form.
    wanted bytea[] NOT NULL,
    json bytea,
    PRIMARY KEY (tab, key)
) WITH (fillfactor = 90, autovacuum_vacuum_scale_factor = 0.05);
-- A B-tree stores equal numbers once, but not equal arrays. So after a build there are few dead pages to step over.
CREATE INDEX rows_by_indexes ON granary.rows (tab, hash_array_extended(indexes, 0)) WHERE indexes IS NOT NULL;
CREATE INDEX rows_by_module ON granary.rows (tab, module) WHERE module IS NOT NULL;
-- Its condition is on another column, so that the planner cannot use it in place of the next one.
CREATE INDEX rows_by_change ON granary.rows (tab, change, tie) WHERE changed_at IS NOT NULL;
CREATE INDEX rows_deleted ON granary.rows (tab, change, tie) WHERE content = 0 AND wanted = '{}';

-- An entry is the table's ID, an element of a row's entries or wanted, and the key. As one column, it leaves the
-- planner no worse way to use the index.
CREATE TABLE granary.row_entries (key_at smallint NOT NULL, entry bytea PRIMARY KEY)
WITH (autovacuum_vacuum_scale_factor = 0.05);

-- Functions without settings of their own are called only by others, and inherit theirs.

-- The number in the first eight bytes.
CREATE FUNCTION granary.leading_number(bytea) RETURNS bigint LANGUAGE sql IMMUTABLE
AS $$ SELECT ('x' || encode(substr($1, 1, 8), 'hex'))::bit(64)::bigint $$;

-- Waits for the commits that have looked their types' tables up, and holds back the next ones until this transaction
-- ends. Without it, a commit that found no table could become visible after the table's load has read its grain.
CREATE FUNCTION granary.raise_barrier() RETURNS void LANGUAGE plpgsql SET lock_timeout = '1s' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(29117685391454842);
    UPDATE granary.row_schema SET version = version;
END $$;

CREATE FUNCTION granary.pass_barrier() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(29117685391454842);
    -- At a stricter level the snapshot may be older than the barrier. This then fails, and the host repeats the commit.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM FROM granary.row_schema FOR SHARE;
    END IF;
END $$;

-- Turns a row's entries from p_old into p_new, and leaves those alone that are in both.
CREATE FUNCTION granary.move_entries(p_tab bigint, p_key bytea, p_old bytea[], p_new bytea[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    one bytea;
BEGIN
    FOREACH one IN ARRAY p_old LOOP
        IF one <> ALL (p_new) THEN
            DELETE FROM granary.row_entries WHERE entry = int8send(p_tab) || one || p_key;
        END IF;
    END LOOP;
    FOREACH one IN ARRAY p_new LOOP
        IF one <> ALL (p_old) THEN
            -- A value can be both held and wanted.
            INSERT INTO granary.row_entries VALUES (8 + length(one), int8send(p_tab) || one || p_key)
            ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;

CREATE FUNCTION granary.mark_unclaimed(p_tab bigint, p_indexes bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO granary.row_unclaimed SELECT p_tab, i, pg_backend_pid() FROM unnest(p_indexes) i ON CONFLICT DO NOTHING;
END $$;

-- Stores the row of a locked grain. The same row a second time writes nothing. p_unique has those of p_entries that no
-- other grain may have.
CREATE FUNCTION granary.put_row(
    t granary.row_tables, g granary.grains, p_version bigint, p_module bigint, p_content smallint, p_shape bigint,
    p_json bytea, p_indexes bigint[], p_entries bytea[], p_wanted bytea[], p_unique bytea[]
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    r granary.rows;
    is_stored boolean;
    is_news boolean;
BEGIN
    IF g.state <> 1 OR g.revision < t.since THEN
        p_content := 0;
    END IF;
    IF g.state = 0 OR g.revision < t.since THEN
        p_wanted := '{}';
    END IF;
    p_module := CASE p_content WHEN 0 THEN NULL WHEN 1 THEN 0 ELSE p_module END;
    IF p_content <> 2 THEN
        p_json := NULL;
        p_shape := 0;
        p_indexes := NULL;
        p_entries := CASE p_content WHEN 1 THEN ARRAY[int8send(0) || '\xff'::bytea] ELSE '{}' END;
    END IF;
    SELECT * INTO r FROM granary.rows WHERE tab = t.id AND key = g.key FOR UPDATE;
    is_stored := FOUND;
    IF p_content = 2 AND NOT p_unique <@ coalesce(r.entries || r.wanted, '{}') THEN
        PERFORM granary.mark_unclaimed(t.id, ARRAY(
            SELECT granary.leading_number(v) FROM unnest(p_unique) v
            WHERE v <> ALL (coalesce(r.entries || r.wanted, '{}'))
        ));
    END IF;
    -- During the load even the lack of a row is stored, which tells the load that what it has read is out of date.
    is_news := (r.json, coalesce(r.shape, 0)) IS DISTINCT FROM (p_json, p_shape)
        OR (t.loaded_to IS NOT NULL AND p_content = 0 AND r.change IS NULL);
    IF is_news THEN
        r.change := pg_current_xact_id()::text::bigint + t.shift;
        r.changed_at := clock_timestamp();
    ELSIF r.indexes @> p_indexes THEN
        -- This host may not know all indexes yet.
        p_indexes := r.indexes;
        p_entries := r.entries;
    END IF;
    PERFORM granary.move_entries(t.id, g.key, coalesce(r.entries || r.wanted, '{}'), p_entries || p_wanted);
    IF p_content = 0 AND p_wanted = '{}' AND r.change IS NULL THEN
        DELETE FROM granary.rows WHERE is_stored AND tab = t.id AND key = g.key;
    ELSIF NOT is_stored THEN
        INSERT INTO granary.rows VALUES (
            t.id, p_version, p_module, p_shape, r.change, granary.leading_number(g.id) & 9223372036854775807,
            r.changed_at, p_content, g.key, p_indexes, p_entries, p_wanted, p_json
        );
    ELSIF is_news OR (r.version, r.module, r.content, r.indexes, r.wanted)
        IS DISTINCT FROM (p_version, p_module, p_content, p_indexes, p_wanted)
    THEN
        UPDATE granary.rows SET version = p_version, module = p_module, shape = p_shape, change = r.change,
            changed_at = r.changed_at, content = p_content, indexes = p_indexes, entries = p_entries,
            wanted = p_wanted, json = CASE WHEN is_news THEN p_json ELSE json END
        WHERE tab = t.id AND key = g.key;
    END IF;
END $$;

-- granary.append for a batch in which the grains p_edited change their rows. The arrays of text hold arrays, because
-- those differ in length. p_table_versions is NULL where a row is only repeated.
CREATE FUNCTION granary.append_rows(
    p_ids bytea[], p_hashes bytea[], p_seqs bigint[], p_revisions bigint[], p_states smallint[], p_dues bigint[],
    p_dead_letters boolean[], p_heads bytea[], p_chunks bytea[], p_ballots bigint[], p_prev_hashes bytea[],
    p_edited bytea[], p_versions bigint[], p_modules bigint[], p_contents smallint[], p_shapes bigint[],
    p_jsons bytea[], p_indexes text[], p_entries text[], p_wanted text[], p_unique text[], p_table_versions bigint[]
) RETURNS TABLE (o_id bytea, o_compact_bytes bigint) LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    accepted bytea[];
    sizes bigint[];
    t granary.row_tables;
    g granary.grains;
BEGIN
    IF (SELECT max(fence) FROM granary.row_tables) > ANY (p_table_versions) THEN
        FOR i IN 1 .. cardinality(p_edited) LOOP
            IF p_table_versions[i] < (
                SELECT fence FROM granary.row_tables WHERE kind = (SELECT kind FROM granary.grains WHERE id = p_edited[i])
            ) THEN
                -- No grain has this ballot, so the activation ends as if another one had taken over.
                p_ballots[array_position(p_ids, p_edited[i])] := -1;
            END IF;
        END LOOP;
    END IF;
    PERFORM set_config('granary.edited', string_agg(encode(e, 'hex'), ' '), true) FROM unnest(p_edited) e;
    SELECT array_agg(a.o_id), array_agg(a.o_compact_bytes) INTO accepted, sizes FROM granary.append(
        p_ids, p_hashes, p_seqs, p_revisions, p_states, p_dues, p_dead_letters, p_heads, p_chunks, p_ballots,
        p_prev_hashes
    ) a;
    PERFORM granary.pass_barrier();
    FOR i IN 1 .. cardinality(p_edited) LOOP
        CONTINUE WHEN array_position(accepted, p_edited[i]) IS NULL;
        SELECT * INTO g FROM granary.grains WHERE id = p_edited[i];
        IF t.kind IS DISTINCT FROM g.kind THEN
            SELECT * INTO t FROM granary.row_tables WHERE kind = g.kind;
        END IF;
        -- The load of a later table finds the row in the grain's state.
        CONTINUE WHEN t.id IS NULL;
        -- The barrier cannot be passed before the grains are locked. The host repeats the batch.
        IF p_table_versions[i] < t.fence THEN
            RAISE serialization_failure USING MESSAGE = 'the check of a unique index has overtaken a commit';
        END IF;
        PERFORM granary.put_row(
            t, g, p_versions[i], p_modules[i], p_contents[i], p_shapes[i], p_jsons[i], p_indexes[i]::bigint[],
            p_entries[i]::bytea[], p_wanted[i]::bytea[], p_unique[i]::bytea[]
        );
    END LOOP;
    RETURN QUERY SELECT * FROM unnest(accepted, sizes);
END $$;

-- Follows the grains that come or go without a row edit. Their host may not know yet that the type has a row, so this
-- cannot be left to it.
CREATE FUNCTION granary.follow_grain() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    t granary.row_tables;
BEGIN
    PERFORM granary.pass_barrier();
    SELECT * INTO t FROM granary.row_tables WHERE kind = NEW.kind;
    IF FOUND AND (OLD.state <> NEW.state OR least(OLD.revision, NEW.revision) < t.since) THEN
        PERFORM granary.put_row(t, NEW, 0, 0, 1::smallint, 0, NULL, NULL, '{}', '{}', '{}');
    END IF;
    RETURN NULL;
END $$;
