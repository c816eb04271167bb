-- How commits write rows and their index entries.
--
-- Locks are taken in this order, so nothing deadlocks: a type's row in row_tables, grains by ID, the barrier, rows.
-- A row and its entries are written only under its grain's lock, or else with SKIP LOCKED.

-- Functions without settings of their own are called only by others, and inherit theirs.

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

-- Takes note that a row is only in p_indexes.
CREATE FUNCTION granary.narrow_built(p_tab bigint, p_indexes bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM granary.row_built WHERE tab = p_tab AND NOT indexes <@ p_indexes) THEN
        -- Two batches might otherwise lock the lists of two tables in opposite orders.
        PERFORM pg_advisory_xact_lock(29117685391454843);
        UPDATE granary.row_built SET indexes = ARRAY(SELECT x FROM unnest(indexes) x WHERE x = ANY (p_indexes))
        WHERE tab = p_tab;
    END IF;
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
    -- If its indexes stay the same, they have been noted already.
    IF p_content = 2 AND p_indexes IS DISTINCT FROM r.indexes THEN
        PERFORM granary.narrow_built(t.id, p_indexes);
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

-- granary.append_v2 for a batch in which the grains p_edited change their rows. The arrays of text hold arrays, because
-- those differ in length. p_table_versions is NULL where a row is only repeated.
CREATE FUNCTION granary.append_rows_v2(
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
    SELECT array_agg(a.o_id), array_agg(a.o_compact_bytes) INTO accepted, sizes FROM granary.append_v2(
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
