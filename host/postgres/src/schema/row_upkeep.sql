-- Creates, fills and drops the tables of types.
--
-- Hosts learn of a deploy at different times, and a layout does not say whether it is the newer one. So a host adds
-- what its own layout has, and keeps saying that it uses it. Only what no host has used for a while is dropped.

-- How long a table or an index outlives its last use. Hosts report theirs every five seconds.
CREATE FUNCTION granary.is_unused(used_at timestamptz) RETURNS boolean LANGUAGE sql STABLE
AS $$ SELECT used_at < now() - interval '20 s' $$;

-- Without its index, turns no longer claim a value, so an earlier check for duplicates says nothing.
CREATE FUNCTION granary.void_checks_v2(p_kind text, p_index bigint, p_first bigint)
RETURNS void LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    own bigint;
BEGIN
    SELECT id INTO own FROM granary.row_tables WHERE kind = p_kind FOR UPDATE;
    UPDATE granary.row_indexes SET begun = 0, passed = 0, first_check = greatest(first_check, p_first)
    WHERE tab = own AND id = p_index AND begun < p_first;
END $$;

-- Raises the table's fence, and removes an index's marks if the check is a new one.
CREATE FUNCTION granary.begin_check_v2(p_kind text, p_since bigint, p_index bigint, p_number bigint, p_fence bigint)
RETURNS void LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    t granary.row_tables;
    is_new boolean;
BEGIN
    SELECT * INTO t FROM granary.row_tables WHERE kind = p_kind AND since = p_since FOR UPDATE;
    UPDATE granary.row_indexes SET begun = p_number WHERE tab = t.id AND id = p_index AND begun < p_number;
    is_new := FOUND;
    IF is_new OR t.fence < p_fence THEN
        -- Each commit is either visible to the check, or sees the fence and leaves a mark of its own.
        PERFORM granary.raise_barrier();
        UPDATE granary.row_tables SET fence = greatest(fence, p_fence) WHERE id = t.id;
        DELETE FROM granary.row_unclaimed WHERE is_new AND tab = t.id AND id = p_index;
    END IF;
END $$;

-- Records a check that has found no duplicates, unless it has been overtaken or forgotten.
CREATE FUNCTION granary.pass_check_v2(p_kind text, p_since bigint, p_index bigint, p_number bigint)
RETURNS void LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    UPDATE granary.row_indexes SET passed = p_number WHERE id = p_index AND begun = p_number
        AND tab = (SELECT id FROM granary.row_tables WHERE kind = p_kind AND since = p_since);
END $$;

-- Notes that a host uses these indexes, and returns the locked table; NULL if the host should ask again later.
-- p_is_settled says that the host has had its layout for long enough to drop what others used before.
CREATE FUNCTION granary.use_rows_v2(p_kind text, p_since bigint, p_indexes bigint[], p_is_settled boolean)
RETURNS bigint LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    t granary.row_tables;
BEGIN
    SELECT * INTO t FROM granary.row_tables WHERE kind = p_kind FOR UPDATE;
    IF t.since > p_since AND NOT (p_is_settled AND granary.is_unused(t.used_at)) THEN
        RETURN NULL;
    ELSIF t.since IS DISTINCT FROM p_since THEN
        PERFORM granary.raise_barrier();
        UPDATE granary.row_tables SET kind = NULL WHERE id = t.id;
        IF EXISTS (SELECT FROM granary.row_tables WHERE kind = p_kind) THEN
            -- Another host was faster. Waiting for its row behind the barrier would break the order of locks.
            RETURN NULL;
        END IF;
        INSERT INTO granary.row_tables (id, kind, since, list, lineage, loaded_to)
        VALUES (nextval('granary.ballots'), p_kind, p_since, granary.new_list(), granary.lineage(), CASE
            -- A type without grains is ready at once. At a stricter level, the snapshot may lack some.
            WHEN current_setting('transaction_isolation') <> 'read committed'
                OR EXISTS (SELECT FROM granary.grains WHERE kind = p_kind AND state > 0) THEN ''::bytea END)
        RETURNING * INTO t;
    END IF;
    UPDATE granary.row_tables SET used_at = now() WHERE id = t.id;
    INSERT INTO granary.row_indexes (tab, id) SELECT t.id, unnest(p_indexes)
    ON CONFLICT (tab, id) DO UPDATE SET used_at = now();
    DELETE FROM granary.row_indexes WHERE p_is_settled AND tab = t.id AND granary.is_unused(used_at);
    IF FOUND THEN
        DELETE FROM granary.row_unclaimed WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM granary.row_unclaimed
            WHERE tab = t.id AND id <> ALL (SELECT id FROM granary.row_indexes WHERE tab = t.id) FOR UPDATE SKIP LOCKED
        ));
    END IF;
    RETURN t.id;
END $$;

-- The sets of indexes whose rows lack one of p_indexes, or are in one that has been dropped.
CREATE FUNCTION granary.stale_sets(p_tab bigint, p_indexes bigint[]) RETURNS SETOF bigint[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY SELECT s FROM granary.index_sets(p_tab) s
    WHERE NOT (s @> p_indexes AND s <@ ARRAY(SELECT id FROM granary.row_indexes WHERE tab = p_tab));
END $$;

-- Deletes some deletions that the feed no longer keeps, and returns whether there may be more.
CREATE FUNCTION granary.purge_rows(t granary.row_tables, p_kept_ms bigint, p_kept bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    horizon bigint := pg_snapshot_xmin(pg_current_snapshot())::text::bigint + t.shift;
    last bigint[] := ARRAY[t.purged_change, t.purged_tie];
    young bigint;
    gone tid[];
BEGIN
    -- Counting the deletions takes as long as they are many.
    IF t.purged_at < now() - interval '1 min' THEN
        SELECT change INTO young FROM granary.rows
        WHERE tab = t.id AND content = 0 AND wanted = '{}'
            AND coalesce(changed_at, now()) > now() - p_kept_ms * interval '1 ms'
        ORDER BY change, tie LIMIT 1;
        last := greatest(last, (
            SELECT ARRAY[change, tie] FROM granary.rows
            WHERE tab = t.id AND content = 0 AND wanted = '{}' AND change < least(young, horizon)
            ORDER BY change DESC, tie DESC LIMIT 1
        ), (
            SELECT ARRAY[change, tie] FROM granary.rows
            WHERE tab = t.id AND content = 0 AND wanted = '{}' AND change < horizon
            ORDER BY change DESC, tie DESC OFFSET p_kept LIMIT 1
        ));
        UPDATE granary.row_tables SET purged_change = last[1], purged_tie = last[2], purged_at = now() WHERE id = t.id;
    END IF;
    gone := ARRAY(
        SELECT ctid FROM granary.rows
        WHERE tab = t.id AND content = 0 AND wanted = '{}' AND (change, tie) <= (last[1], last[2])
        ORDER BY change, tie LIMIT 2000 FOR UPDATE SKIP LOCKED
    );
    DELETE FROM granary.rows WHERE ctid = ANY (gone);
    RETURN cardinality(gone) = 2000;
END $$;

-- Takes the next step towards a confirmed row_built, for a locked table whose rows were all just found to be in p_indexes.
-- Returns whether there was one.
CREATE FUNCTION granary.note_built(p_tab bigint, p_indexes bigint[]) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    b granary.row_built;
BEGIN
    SELECT * INTO b FROM granary.row_built WHERE tab = p_tab;
    IF NOT coalesce(b.indexes, '{}') @> p_indexes THEN
        -- Each commit is either visible to the next search, or sees the list.
        PERFORM granary.raise_barrier();
        INSERT INTO granary.row_built VALUES (p_tab, p_indexes, false)
        ON CONFLICT (tab) DO UPDATE SET indexes = p_indexes, is_confirmed = false;
    ELSIF NOT b.is_confirmed THEN
        UPDATE granary.row_built
        SET indexes = ARRAY(SELECT x FROM unnest(indexes) x WHERE x = ANY (p_indexes)), is_confirmed = true
        WHERE tab = p_tab;
    ELSE
        RETURN false;
    END IF;
    RETURN true;
END $$;

-- Says what a host should do for a table that it has locked: 'load', 'index', 'wait' for another host, ask 'again', or
-- 'rest'.
CREATE FUNCTION granary.next_chore_v2(p_tab bigint, p_indexes bigint[], p_worker bigint, p_kept_ms bigint, p_kept bigint)
RETURNS TABLE (o_tab bigint, o_chore text, o_loaded_to bytea) LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    t granary.row_tables;
BEGIN
    SET LOCAL synchronous_commit = off;
    SELECT * INTO t FROM granary.row_tables WHERE id = p_tab;
    IF NOT FOUND THEN
        o_chore := 'wait';
    ELSIF t.loaded_to IS NULL AND NOT EXISTS (SELECT FROM granary.stale_sets(p_tab, p_indexes)) THEN
        UPDATE granary.row_tables SET worker = NULL WHERE id = p_tab AND worker = p_worker;
        o_chore := CASE WHEN granary.note_built(p_tab, p_indexes) THEN 'again'
            WHEN granary.purge_rows(t, p_kept_ms, p_kept) THEN 'again' ELSE 'rest' END;
    ELSIF t.worker <> p_worker AND t.worked_at BETWEEN now() - interval '3 s' AND clock_timestamp() THEN
        o_chore := 'wait';
    ELSE
        UPDATE granary.row_tables SET worker = p_worker, worked_at = now() WHERE id = p_tab;
        o_chore := CASE WHEN t.loaded_to IS NULL THEN 'index' ELSE 'load' END;
    END IF;
    RETURN QUERY SELECT p_tab, o_chore, t.loaded_to;
END $$;

-- The next grains of a table's load. Those that have a record already need not be read.
CREATE FUNCTION granary.unloaded_grains(p_tab bigint, p_kind text, p_after bytea, p_limit bigint) RETURNS TABLE (
    id bytea, key bytea, seq bigint, hash bytea, revision bigint, state smallint, head bytea, image_bytes bigint,
    log_bytes bigint, has_record boolean
) LANGUAGE plpgsql STABLE {index_plans} SET enable_sort = off AS $$
BEGIN
    RETURN QUERY SELECT g.id, g.key, g.seq, g.hash, g.revision, g.state, g.head, g.image_bytes, g.log_bytes,
        (SELECT true FROM granary.rows r WHERE r.tab = p_tab AND r.key = g.key) IS NOT NULL
    FROM granary.grains g WHERE g.kind = p_kind AND g.key > p_after AND g.state > 0 ORDER BY g.key LIMIT p_limit;
END $$;

-- Stores the rows that were read from the grains between two keys, ordered by ID. Every commit since the table was
-- created has left a record if it changed the row, so what was read is still right for a grain without one.
CREATE FUNCTION granary.load_rows_v2(
    p_tab bigint, p_from bytea, p_to bytea, p_ids bytea[], p_versions bigint[], p_modules bigint[],
    p_contents smallint[], p_shapes bigint[], p_jsons bytea[], p_indexes text[], p_entries text[], p_wanted text[],
    p_unique text[]
) RETURNS void LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    t granary.row_tables;
    g granary.grains;
BEGIN
    UPDATE granary.row_tables SET loaded_to = p_to WHERE id = p_tab AND kind IS NOT NULL AND loaded_to = p_from
    RETURNING * INTO t;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- Vacancies need no record here.
    t.loaded_to := NULL;
    FOR i IN 1 .. cardinality(p_ids) LOOP
        SELECT * INTO g FROM granary.grains WHERE id = p_ids[i] FOR NO KEY UPDATE;
        CONTINUE WHEN NOT FOUND;
        CONTINUE WHEN EXISTS (SELECT FROM granary.rows WHERE tab = p_tab AND key = g.key);
        PERFORM granary.put_row(
            t, g, p_versions[i], p_modules[i], p_contents[i], p_shapes[i], p_jsons[i], p_indexes[i]::bigint[],
            p_entries[i]::bytea[], p_wanted[i]::bytea[], p_unique[i]::bytea[]
        );
    END LOOP;
END $$;

CREATE FUNCTION granary.stale_rows(p_tab bigint, p_indexes bigint[], p_limit bigint)
RETURNS TABLE (o_key bytea, o_version bigint, o_json bytea) LANGUAGE plpgsql STABLE {index_plans}
SET enable_sort = off AS $$
DECLARE
    stale bigint[] := (SELECT s FROM granary.stale_sets(p_tab, p_indexes) s LIMIT 1);
BEGIN
    -- As a range with an order, this can use no other index.
    RETURN QUERY SELECT key, version, json FROM granary.rows WHERE tab = p_tab AND indexes IS NOT NULL
        AND hash_array_extended(indexes, 0) BETWEEN hash_array_extended(stale, 0) AND hash_array_extended(stale, 0)
    ORDER BY hash_array_extended(indexes, 0) LIMIT p_limit;
END $$;

-- Enters rows into p_indexes, unless they have changed since they were read, and takes them out of dropped indexes.
-- They stay in those of other hosts. p_unique has the unique ones of p_indexes. Returns how many rows were written.
CREATE FUNCTION granary.index_rows_v2(
    p_tab bigint, p_indexes bigint[], p_keys bytea[], p_versions bigint[], p_entries text[], p_unique bigint[]
) RETURNS bigint LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    r record;
    others bigint[];
    own bytea[];
    in_all bigint[] := p_indexes;
    written bigint := 0;
BEGIN
    SET LOCAL synchronous_commit = off;
    PERFORM FROM granary.row_tables WHERE id = p_tab AND kind IS NOT NULL FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    others := ARRAY(SELECT id FROM granary.row_indexes WHERE tab = p_tab AND id <> ALL (p_indexes));
    PERFORM granary.narrow_built(p_tab, p_indexes || others);
    FOR i IN 1 .. cardinality(p_keys) LOOP
        SELECT indexes, entries, wanted INTO r FROM granary.rows
        WHERE tab = p_tab AND key = p_keys[i] AND version = p_versions[i] AND content = 2 FOR UPDATE SKIP LOCKED;
        CONTINUE WHEN NOT FOUND;
        own := p_entries[i]::bytea[];
        IF r.indexes && others THEN
            own := own || ARRAY(SELECT e FROM unnest(r.entries) e WHERE granary.leading_number(e) = ANY (others));
        END IF;
        IF NOT r.indexes @> in_all THEN
            in_all := ARRAY(SELECT x FROM unnest(in_all) x WHERE x = ANY (r.indexes));
        END IF;
        PERFORM granary.move_entries(p_tab, p_keys[i], r.entries || r.wanted, own || r.wanted);
        UPDATE granary.rows SET entries = own, indexes = CASE WHEN NOT r.indexes && others THEN p_indexes ELSE ARRAY(
            SELECT x FROM unnest(p_indexes || r.indexes) x WHERE x = ANY (p_indexes || others) GROUP BY x ORDER BY x
        ) END WHERE tab = p_tab AND key = p_keys[i];
        written := written + 1;
    END LOOP;
    -- A host that did not know an index may not have claimed its values either.
    PERFORM granary.mark_unclaimed(p_tab, ARRAY(SELECT x FROM unnest(p_unique) x WHERE x <> ALL (in_all)));
    RETURN written;
END $$;

-- Drops the unused tables of p_without, which are types that this host knows to have no row, and with p_is_old those of
-- types that it has never heard of. Then deletes some rows of a dropped table, and returns whether there was one.
CREATE FUNCTION granary.sweep_rows_v2(p_without text[], p_known text[], p_is_old boolean) RETURNS boolean
LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    dropped bigint;
BEGIN
    SET LOCAL synchronous_commit = off;
    SELECT id INTO dropped FROM granary.row_tables WHERE (kind = ANY (p_without) AND granary.is_unused(used_at))
        OR (p_is_old AND kind IS NOT NULL AND kind <> ALL (p_known) AND used_at < now() - interval '1 day')
    LIMIT 1 FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        PERFORM granary.raise_barrier();
        UPDATE granary.row_tables SET kind = NULL WHERE id = dropped;
        RETURN true;
    END IF;
    SELECT id INTO dropped FROM granary.row_tables WHERE kind IS NULL LIMIT 1 FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    DELETE FROM granary.row_entries WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM granary.row_entries WHERE entry > int8send(dropped) AND entry < int8send(dropped + 1)
        LIMIT 10000
    ));
    IF NOT FOUND THEN
        DELETE FROM granary.rows WHERE ctid = ANY (ARRAY(SELECT ctid FROM granary.rows WHERE tab = dropped LIMIT 5000));
    END IF;
    IF NOT FOUND THEN
        DELETE FROM granary.row_unclaimed WHERE tab = dropped;
        DELETE FROM granary.row_built WHERE tab = dropped;
        DELETE FROM granary.row_indexes WHERE tab = dropped;
        DELETE FROM granary.row_tables WHERE id = dropped;
    END IF;
    RETURN true;
END $$;
