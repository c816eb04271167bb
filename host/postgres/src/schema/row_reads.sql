-- Lookups and the change feed. A STABLE function sees one snapshot in all its statements.
--
-- While a transaction is open anywhere in the database, a B-tree keeps an entry for every version of a row, in the order
-- of their places on the disk. The current version is usually the last. So a row that changes often is read by a backward
-- scan, for which the condition has to be a range: with an equality, the planner drops the order.

-- The distinct values of a table's column indexes, with one probe for each.
CREATE FUNCTION granary.index_sets(p_tab bigint) RETURNS SETOF bigint[] LANGUAGE plpgsql STABLE
SET enable_sort = off AS $$
DECLARE
    one bigint[];
BEGIN
    SELECT indexes INTO one FROM granary.rows WHERE tab = p_tab AND indexes IS NOT NULL
    ORDER BY hash_array_extended(indexes, 0) DESC LIMIT 1;
    WHILE FOUND LOOP
        RETURN NEXT one;
        SELECT indexes INTO one FROM granary.rows WHERE tab = p_tab AND indexes IS NOT NULL
            AND hash_array_extended(indexes, 0) < hash_array_extended(one, 0)
        ORDER BY hash_array_extended(indexes, 0) DESC LIMIT 1;
    END LOOP;
END $$;

-- The keys of the first grains that are marked as lacking an index's fields.
CREATE FUNCTION granary.lacking(p_tab bigint, p_index bigint, p_limit bigint) RETURNS bytea[] LANGUAGE plpgsql STABLE
SET enable_sort = off AS $$
DECLARE
    mark bytea := int8send(p_tab) || int8send(p_index) || '\xff'::bytea;
BEGIN
    RETURN ARRAY(
        SELECT substr(entry, key_at + 1) FROM granary.row_entries WHERE entry > mark AND entry < mark || '\xff'::bytea
        ORDER BY entry LIMIT p_limit
    );
END $$;

-- Returns nothing if the type has no table.
CREATE FUNCTION granary.index_state(p_kind text, p_since bigint, p_index bigint, p_lacking_limit bigint)
RETURNS TABLE (o_tab bigint, o_is_built boolean, o_lacking bytea[], o_check bigint[], o_is_marked boolean)
LANGUAGE plpgsql STABLE {index_plans} SET enable_sort = off AS $$
DECLARE
    t record;
BEGIN
    SELECT id, since, loaded_to INTO t FROM granary.row_tables WHERE kind BETWEEN p_kind AND p_kind
    ORDER BY kind DESC LIMIT 1;
    IF t.since IS DISTINCT FROM p_since THEN
        RETURN;
    END IF;
    RETURN QUERY SELECT t.id,
        CASE WHEN t.loaded_to IS NOT NULL THEN false
            WHEN p_index = 0 THEN true
            WHEN (SELECT b.is_confirmed AND p_index = ANY (b.indexes) FROM granary.row_built b WHERE b.tab = t.id) THEN true
            ELSE NOT EXISTS (SELECT FROM granary.index_sets(t.id) s WHERE p_index <> ALL (s)) END,
        granary.lacking(t.id, 0, p_lacking_limit)
            || CASE WHEN p_index <> 0 THEN granary.lacking(t.id, p_index, p_lacking_limit) END,
        (SELECT ARRAY[i.begun, i.passed, i.first_check] FROM granary.row_indexes i
            WHERE i.tab = t.id AND i.id BETWEEN p_index AND p_index ORDER BY i.id DESC LIMIT 1),
        EXISTS (SELECT FROM granary.row_unclaimed u WHERE u.tab = t.id AND u.id = p_index);
END $$;

-- Returns the entries, and then one row without an entry that describes the index.
CREATE FUNCTION granary.scan_rows(
    p_kind text, p_since bigint, p_index bigint, p_start bytea, p_end bytea, p_is_descending boolean, p_limit bigint,
    p_with_rows boolean, p_bytes bigint, p_lacking_limit bigint
) RETURNS TABLE (
    o_entry bytea, o_key_at int, o_version bigint, o_is_wanted boolean, o_json bytea, o_shape bigint,
    o_has_more boolean, o_is_built boolean, o_lacking bytea[], o_check bigint[], o_is_marked boolean
) LANGUAGE plpgsql STABLE {index_plans} SET enable_sort = off AS $$
DECLARE
    state record;
    prefix bytea;
    entries refcursor;
    one granary.row_entries;
    grain bytea;
    is_held boolean;
BEGIN
    SELECT * INTO state FROM granary.index_state(p_kind, p_since, p_index, p_lacking_limit);
    IF NOT FOUND THEN
        RETURN;
    END IF;
    prefix := int8send(state.o_tab) || int8send(p_index);
    p_start := prefix || p_start;
    p_end := prefix || least(p_end, '\xff');
    IF p_is_descending THEN
        OPEN entries NO SCROLL FOR SELECT * FROM granary.row_entries WHERE entry >= p_start AND entry < p_end
        ORDER BY entry DESC LIMIT p_limit + 1;
    ELSE
        OPEN entries NO SCROLL FOR SELECT * FROM granary.row_entries WHERE entry >= p_start AND entry < p_end
        ORDER BY entry LIMIT p_limit + 1;
    END IF;
    FOR i IN 0 .. p_limit LOOP
        FETCH entries INTO one;
        EXIT WHEN NOT FOUND OR i = p_limit OR p_bytes <= 0;
        grain := substr(one.entry, one.key_at + 1);
        SELECT r.version, r.shape, CASE WHEN p_with_rows THEN r.json END,
            r.wanted = '{}' OR substr(one.entry, 9, one.key_at - 8) = ANY (r.entries)
        INTO STRICT o_version, o_shape, o_json, is_held
        FROM granary.rows r WHERE r.tab = state.o_tab AND r.key BETWEEN grain AND grain ORDER BY r.key DESC LIMIT 1;
        o_entry := substr(one.entry, 17);
        o_key_at := one.key_at - 16;
        o_is_wanted := NOT is_held;
        p_bytes := p_bytes - length(o_entry) - coalesce(length(o_json), 0);
        RETURN NEXT;
    END LOOP;
    CLOSE entries;
    o_entry := NULL;
    o_json := NULL;
    o_has_more := one.entry IS NOT NULL;
    o_is_built := state.o_is_built;
    o_lacking := state.o_lacking;
    o_check := state.o_check;
    o_is_marked := state.o_is_marked;
    RETURN NEXT;
END $$;

-- One row for each of the first keys, with NULLs for a grain without a record. Nothing unless the table is loaded.
CREATE FUNCTION granary.read_rows(p_kind text, p_since bigint, p_keys bytea[], p_with_rows boolean, p_bytes bigint)
RETURNS TABLE (o_version bigint, o_content smallint, o_is_wanting boolean, o_json bytea, o_shape bigint)
LANGUAGE plpgsql STABLE {index_plans} SET enable_sort = off AS $$
DECLARE
    loaded bigint;
    one bytea;
BEGIN
    SELECT CASE WHEN since = p_since AND loaded_to IS NULL THEN id END INTO loaded FROM granary.row_tables
    WHERE kind BETWEEN p_kind AND p_kind ORDER BY kind DESC LIMIT 1;
    FOREACH one IN ARRAY p_keys LOOP
        EXIT WHEN loaded IS NULL OR p_bytes <= 0;
        SELECT r.version, r.content, r.wanted <> '{}', CASE WHEN p_with_rows THEN r.json END, r.shape
        INTO o_version, o_content, o_is_wanting, o_json, o_shape
        FROM granary.rows r WHERE r.tab = loaded AND r.key BETWEEN one AND one ORDER BY r.key DESC LIMIT 1;
        p_bytes := p_bytes - coalesce(length(o_json), 0);
        RETURN NEXT;
    END LOOP;
END $$;

-- Those of the next p_limit grains whose row is missing or another module's, and the last key unless that was all.
CREATE FUNCTION granary.outdated_rows(p_kind text, p_since bigint, p_module bigint, p_after bytea, p_limit bigint)
RETURNS TABLE (o_keys bytea[], o_last bytea) LANGUAGE plpgsql STABLE {index_plans} SET enable_sort = off AS $$
DECLARE
    own bigint := (SELECT id FROM granary.row_tables WHERE kind = p_kind AND since = p_since);
BEGIN
    -- Hosts ask all the time, and mostly there is none.
    IF (SELECT module FROM granary.rows WHERE tab = own AND module < p_module ORDER BY module LIMIT 1) IS NOT NULL
        OR (SELECT module FROM granary.rows WHERE tab = own AND module > p_module ORDER BY module LIMIT 1) IS NOT NULL
    THEN
        RETURN QUERY
        SELECT coalesce(array_agg(r.key) FILTER (WHERE r.module <> p_module), '{}'), (array_agg(r.key))[p_limit]
        FROM (SELECT key, module FROM granary.rows WHERE tab = own AND key > p_after ORDER BY key LIMIT p_limit) r;
    END IF;
END $$;

-- Changes when transaction IDs may have been used twice: in a dump's new database, or after a failover or a recovery
-- to an earlier time. Some hosted servers lack the functions that tell.
CREATE FUNCTION granary.lineage() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    lineage text := (
        SELECT oid || '-' || 'granary.grains'::regclass::oid FROM pg_database WHERE datname = current_database()
    );
    part text;
BEGIN
    FOREACH part IN ARRAY ARRAY[
        'SELECT system_identifier::text FROM pg_control_system()',
        'SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)'
    ] LOOP
        BEGIN
            EXECUTE part INTO part;
            lineage := lineage || '-' || part;
        EXCEPTION WHEN insufficient_privilege OR undefined_function OR feature_not_supported
            OR object_not_in_prerequisite_state THEN
        END;
    END LOOP;
    RETURN lineage;
END $$;

-- Never 0, which is the list of a consumer without a position.
CREATE FUNCTION granary.new_list() RETURNS bigint LANGUAGE sql
AS 'SELECT granary.leading_number(sha256(uuid_send(gen_random_uuid()))) | 1';

-- The last place in a table's feed before the change p_before.
CREATE FUNCTION granary.last_change(t granary.row_tables, p_before bigint DEFAULT 9223372036854775807)
RETURNS bigint[] LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
BEGIN
    RETURN greatest(ARRAY[t.purged_change, t.purged_tie], (
        SELECT ARRAY[change, tie] FROM granary.rows WHERE tab = t.id AND changed_at IS NOT NULL AND change < p_before
        ORDER BY change DESC, tie DESC LIMIT 1
    ));
END $$;

-- Starts a new list if the table's transaction IDs are not this server's.
CREATE FUNCTION granary.follow_lineage(p_kind text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    t granary.row_tables;
    present text := granary.lineage();
BEGIN
    SELECT * INTO t FROM granary.row_tables r WHERE r.kind = p_kind AND (
        r.lineage <> present
        OR (granary.last_change(r))[1] >= pg_snapshot_xmax(pg_current_snapshot())::text::bigint + r.shift
    ) FOR UPDATE;
    IF FOUND THEN
        PERFORM granary.raise_barrier();
        UPDATE granary.row_tables SET lineage = present, list = granary.new_list(),
            shift = (granary.last_change(t))[1] + 1 - pg_snapshot_xmin(pg_current_snapshot())::text::bigint
        WHERE id = t.id;
    END IF;
END $$;

-- The oldest transaction that may write rows which this snapshot lacks.
--
-- One that writes rows locks the grains or row_tables for writing before it gets its ID, and until it has ended. So if
-- pg_locks shows a transaction without such a lock, and that is still running afterwards, it is somebody else's.
CREATE FUNCTION granary.oldest_writer() RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
    seen pg_snapshot := pg_current_snapshot();
    unrelated bigint[];
BEGIN
    unrelated := ARRAY(
        SELECT unnest(ids) FROM (
            SELECT array_agg(transactionid::text::bigint)
                FILTER (WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted) AS ids
            FROM pg_locks GROUP BY virtualtransaction
            HAVING NOT coalesce(bool_or(
                mode IN ('RowShareLock', 'RowExclusiveLock')
                AND relation IN ('granary.grains'::regclass, 'granary.row_tables'::regclass)
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            ), false)
        ) others
    );
    -- pg_locks has only the lower 32 bits of an ID.
    RETURN least(pg_snapshot_xmax(seen)::text::bigint, (
        SELECT min(x::text::bigint) FROM pg_snapshot_xip(seen) x
        WHERE x::text::bigint & 4294967295 <> ALL (unrelated) OR pg_xact_status(x) IS DISTINCT FROM 'in progress'
    ));
END $$;

-- Only the changes before the oldest writer's are listed, because it could still add some before any later one.
-- A position is always that of a committed change, because after a crash the IDs of other transactions may be reused.
CREATE FUNCTION granary.list_changes(p_kind text, p_since bigint, p_list bigint, p_after bigint[], p_limit bigint)
RETURNS TABLE (o_list bigint, o_next bigint[], o_keys bytea[], o_unread_ms bigint, o_is_lost boolean)
LANGUAGE plpgsql STABLE SET enable_sort = off AS $$
DECLARE
    t granary.row_tables;
    horizon bigint;
    latest bigint[];
    last bigint[];
BEGIN
    SELECT * INTO t FROM granary.row_tables WHERE kind = p_kind AND since = p_since AND loaded_to IS NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    horizon := pg_snapshot_xmin(pg_current_snapshot())::text::bigint + t.shift;
    latest := granary.last_change(t);
    -- Reading pg_locks briefly holds up other backends, so a poll that finds nothing new does without.
    IF latest[1] >= horizon AND (p_list IS DISTINCT FROM t.list OR latest <> p_after) THEN
        horizon := granary.oldest_writer() + t.shift;
    END IF;
    o_list := t.list;
    o_is_lost := p_list IS NOT NULL AND (p_list NOT IN (0, t.list) OR p_after < ARRAY[t.purged_change, t.purged_tie]
        OR p_after > latest);
    IF p_list IS NULL OR o_is_lost THEN
        o_next := granary.last_change(t, horizon);
    ELSE
        SELECT array_agg(r.key), max(ARRAY[r.change, r.tie]) INTO o_keys, last FROM (
            SELECT key, change, tie FROM granary.rows
            WHERE tab = t.id AND changed_at IS NOT NULL AND (change, tie) > (p_after[1], p_after[2])
                AND change < horizon
            ORDER BY change, tie FETCH FIRST (p_limit) ROWS WITH TIES
        ) r;
        o_next := coalesce(last, p_after);
    END IF;
    SELECT greatest(extract(epoch FROM clock_timestamp() - changed_at) * 1000, 0) INTO o_unread_ms FROM granary.rows
    WHERE tab = t.id AND changed_at IS NOT NULL AND (change, tie) > (o_next[1], o_next[2])
    ORDER BY change, tie LIMIT 1;
    RETURN NEXT;
END $$;

-- p_list is NULL to ask only for the end of the list. Returns nothing unless the table is loaded.
CREATE FUNCTION granary.changed_rows_v2(p_kind text, p_since bigint, p_list bigint, p_after bigint[], p_limit bigint)
RETURNS TABLE (o_list bigint, o_next bigint[], o_keys bytea[], o_unread_ms bigint, o_is_lost boolean)
LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    PERFORM granary.follow_lineage(p_kind);
    RETURN QUERY SELECT * FROM granary.list_changes(p_kind, p_since, p_list, p_after, p_limit);
END $$;

-- One row for each of p_indexes, or none if the type has no table. This reads all of the table.
CREATE FUNCTION granary.count_rows(
    p_kind text, p_since bigint, p_module bigint, p_indexes bigint[], p_lacking_limit bigint
) RETURNS TABLE (
    o_index bigint, o_rows bigint, o_outdated bigint, o_unbuilt bigint, o_lacking_count bigint, o_is_built boolean,
    o_lacking bytea[], o_check bigint[], o_is_marked boolean
) LANGUAGE plpgsql STABLE SET jit = off SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    t granary.row_tables;
BEGIN
    SELECT * INTO t FROM granary.row_tables WHERE kind = p_kind AND since = p_since;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH groups AS MATERIALIZED (
        SELECT indexes, count(*) FILTER (WHERE content < 3) AS held,
            count(*) FILTER (WHERE module <> p_module) AS outdated
        FROM granary.rows WHERE tab = t.id AND content > 0 GROUP BY indexes
    ), unloaded AS MATERIALIZED (
        SELECT count(*) AS grains FROM granary.grains g
        WHERE g.kind = p_kind AND g.key > t.loaded_to AND g.state = 1 AND g.revision >= p_since
            AND NOT EXISTS (SELECT FROM granary.rows r WHERE r.tab = t.id AND r.key = g.key)
    )
    SELECT i, (SELECT coalesce(sum(held), 0) FROM groups)::bigint + u.grains,
        (SELECT coalesce(sum(outdated), 0) FROM groups)::bigint,
        (SELECT coalesce(sum(held), 0) FROM groups WHERE i <> 0 AND i <> ALL (indexes))::bigint + u.grains,
        (
            SELECT count(*) FROM (
                SELECT DISTINCT int8send(t.id) || int8send(x) || '\xff'::bytea AS mark FROM unnest(ARRAY[0, i]) x
            ) m, LATERAL (
                SELECT FROM granary.row_entries WHERE entry > m.mark AND entry < m.mark || '\xff'::bytea OFFSET 0
            ) e
        ),
        s.o_is_built, s.o_lacking, s.o_check, s.o_is_marked
    FROM unloaded u, unnest(p_indexes) i, granary.index_state(p_kind, p_since, i, p_lacking_limit) s;
END $$;
