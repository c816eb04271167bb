-- The functions that every database has. Those through which a host writes, here and for rows, have the schema's version
-- in their names. So a host of a release with an older schema can write nothing, even if it was frozen during the upgrade.

-- The number in the first eight bytes. Only rows use it. It is here because the script with which a host of version 1
-- creates the tables for rows also creates this function, and so fails.
CREATE FUNCTION granary.leading_number(bytea) RETURNS bigint LANGUAGE sql IMMUTABLE
AS $$ SELECT ('x' || encode(substr($1, 1, 8), 'hex'))::bit(64)::bigint $$;

-- The fence. The second hash lets a host repeat an append whose outcome it does not know.
CREATE FUNCTION granary.may_append_v2(stored_ballot bigint, stored_hash bytea, ballot bigint, prev_hash bytea, hash bytea)
RETURNS boolean LANGUAGE sql IMMUTABLE
AS 'SELECT stored_ballot = ballot AND (stored_hash = prev_hash OR stored_hash = hash)';

-- A cached plan must stay right however the tables grow, and take locks in the order of the sorted arguments. So the
-- placeholder index_plans stands for settings that allow only nested loops over indexes. Joins use = ANY (ARRAY[..]),
-- because with plain equality the planner would scan the whole index of a table that was small when it was analyzed.

-- Returns the accepted grains. The UPDATE is what fences: a plain SELECT of the ballot would take no lock, and so let
-- the old owner commit what the new one never sees. A repeat writes too, so that its commit waits for the standbys.
CREATE FUNCTION granary.append_v2(
    p_ids bytea[], p_hashes bytea[], p_seqs bigint[], p_revisions bigint[], p_states smallint[], p_dues bigint[],
    p_dead_letters boolean[], p_heads bytea[], p_chunks bytea[], p_ballots bigint[], p_prev_hashes bytea[]
) RETURNS TABLE (o_id bytea, o_compact_bytes bigint) LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    RETURN QUERY
    WITH accepted AS (
        UPDATE granary.grains g SET
            is_repeat = (g.hash = i.hash),
            log_bytes = g.log_bytes + CASE WHEN g.hash = i.hash THEN 0 ELSE length(i.chunk) + 100 END,
            hash = i.hash, seq = i.seq, revision = i.revision, state = coalesce(i.state, g.state),
            due_ms = i.due_ms, has_dead_letters = i.has_dead_letters, head = i.head
        FROM unnest(p_ids, p_ballots, p_prev_hashes, p_hashes, p_seqs, p_revisions, p_states, p_dues, p_dead_letters,
                    p_heads, p_chunks)
            AS i (id, ballot, prev_hash, hash, seq, revision, state, due_ms, has_dead_letters, head, chunk)
        WHERE g.id = ANY (ARRAY[i.id]) AND granary.may_append_v2(g.ballot, g.hash, i.ballot, i.prev_hash, i.hash)
        RETURNING g.id, g.seq, g.is_repeat, g.log_bytes, g.image_bytes, i.chunk
    ), stored AS (
        INSERT INTO granary.chunks (id, seq, bytes) SELECT a.id, a.seq, a.chunk FROM accepted a WHERE NOT a.is_repeat
    )
    SELECT a.id, CASE WHEN a.log_bytes > greatest(a.image_bytes, 16384) THEN a.log_bytes + a.image_bytes END
    FROM accepted a;
END $$;

-- Returns all the grains, whoever owns them now. Their chunks must be read by a later statement, because this one's
-- snapshot may lack those of an append that it waits for.
CREATE FUNCTION granary.acquire_v2(
    p_host bytea, p_incarnation bigint, p_ids bytea[], p_kinds text[], p_keys bytea[], p_preempted bigint[],
    p_losers bytea[]
) RETURNS SETOF granary.grains LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    INSERT INTO granary.grains AS g (id, kind, key, ballot, holder, incarnation)
    SELECT i.id, i.kind, i.key, nextval('granary.ballots'), p_host, p_incarnation
    FROM unnest(p_ids, p_kinds, p_keys) AS i (id, kind, key)
    ON CONFLICT (id) DO UPDATE SET ballot = nextval('granary.ballots'), holder = p_host, incarnation = p_incarnation
    WHERE g.holder = p_host OR g.ballot = ANY (p_preempted)
        OR NOT EXISTS (SELECT FROM granary.hosts h WHERE h.host = g.holder AND h.incarnation = g.incarnation);
    IF cardinality(p_losers) > 0 THEN
        UPDATE granary.hosts SET epoch = nextval('granary.ballots') WHERE host = ANY (p_losers);
    END IF;
    RETURN QUERY SELECT g.* FROM unnest(p_ids) AS i (id) JOIN granary.grains g ON g.id = ANY (ARRAY[i.id]);
END $$;

-- Returns the grains that are worth compacting before they rest. A lost release is harmless, so it waits for no disk.
CREATE FUNCTION granary.release_v2(p_ids bytea[], p_ballots bigint[])
RETURNS TABLE (o_id bytea, o_compact_bytes bigint) LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    SET LOCAL synchronous_commit = off;
    RETURN QUERY
    WITH released AS (
        UPDATE granary.grains g SET holder = NULL FROM unnest(p_ids, p_ballots) AS i (id, ballot)
        WHERE g.id = ANY (ARRAY[i.id]) AND g.ballot = i.ballot RETURNING g.id, g.state, g.log_bytes, g.image_bytes
    )
    SELECT r.id, r.log_bytes + r.image_bytes FROM released r
    WHERE r.state > 0 AND r.log_bytes > greatest(r.image_bytes, 2048);
    -- The addition keeps the planner from scanning the index of all empty grains.
    WITH gone AS (
        DELETE FROM granary.grains g USING unnest(p_ids, p_ballots) AS i (id, ballot)
        WHERE g.id = ANY (ARRAY[i.id]) AND g.ballot = i.ballot AND g.state + 0 = 0 RETURNING g.id
    )
    DELETE FROM granary.chunks c USING gone WHERE c.id = ANY (ARRAY[gone.id]);
END $$;

-- Deletes the empty grains that dead hosts have not released.
CREATE FUNCTION granary.collect_v2() RETURNS void LANGUAGE plpgsql {index_plans} AS $$
DECLARE
    gone bytea[];
BEGIN
    SET LOCAL synchronous_commit = off;
    gone := ARRAY(
        SELECT g.id FROM granary.grains g
        WHERE g.state = 0
            AND NOT EXISTS (SELECT FROM granary.hosts h WHERE h.host = g.holder AND h.incarnation = g.incarnation)
        LIMIT 10000 FOR UPDATE OF g SKIP LOCKED
    );
    DELETE FROM granary.grains WHERE id = ANY (gone);
    DELETE FROM granary.chunks WHERE id = ANY (gone);
END $$;

-- The owners of those grains that have one.
CREATE FUNCTION granary.owners(p_ids bytea[])
RETURNS TABLE (o_id bytea, o_ballot bigint, o_holder bytea, o_incarnation bigint, o_seq bigint, o_is_live boolean)
LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the server is a read-only standby';
    END IF;
    RETURN QUERY
    SELECT g.id, g.ballot, g.holder, g.incarnation, g.seq,
        EXISTS (SELECT FROM granary.hosts h WHERE h.host = g.holder AND h.incarnation = g.incarnation)
    FROM unnest(p_ids) AS i (id) JOIN granary.grains g ON g.id = ANY (ARRAY[i.id])
    WHERE g.holder IS NOT NULL;
END $$;

-- The chunks of the grains, in order. p_only_long leaves out those that have just been compacted.
CREATE FUNCTION granary.load(p_ids bytea[], p_only_long boolean)
RETURNS TABLE (o_id bytea, o_hash bytea, o_ballot bigint, o_image_seq bigint, o_log_bytes bigint, o_chunks bytea[])
LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    RETURN QUERY
    SELECT g.id, g.hash, g.ballot, g.image_seq, g.log_bytes,
        ARRAY(SELECT c.bytes FROM granary.chunks c WHERE c.id = g.id ORDER BY c.seq)
    FROM unnest(p_ids) AS i (id) JOIN granary.grains g ON g.id = ANY (ARRAY[i.id])
    WHERE NOT p_only_long OR g.log_bytes > greatest(g.image_bytes, 2048);
END $$;

-- Replaces the chunks up to p_seqs by an image, unless the grain was acquired or compacted since they were read.
CREATE FUNCTION granary.compact_v2(
    p_ids bytea[], p_ballots bigint[], p_image_seqs bigint[], p_log_bytes bigint[], p_seqs bigint[], p_images bytea[]
) RETURNS void LANGUAGE plpgsql {index_plans} AS $$
BEGIN
    SET LOCAL synchronous_commit = off;
    FOR i IN 1 .. cardinality(p_ids) LOOP
        UPDATE granary.grains
        SET image_seq = p_seqs[i], image_bytes = length(p_images[i]), log_bytes = log_bytes - p_log_bytes[i]
        WHERE id = p_ids[i] AND ballot = p_ballots[i] AND image_seq = p_image_seqs[i];
        IF FOUND THEN
            DELETE FROM granary.chunks WHERE id = p_ids[i] AND seq BETWEEN p_image_seqs[i] AND p_seqs[i];
            INSERT INTO granary.chunks (id, seq, bytes) VALUES (p_ids[i], p_seqs[i], p_images[i]);
        END IF;
    END LOOP;
END $$;

CREATE FUNCTION granary.list(p_kind text, p_from bytea, p_before bytea, p_limit bigint)
RETURNS SETOF bytea LANGUAGE plpgsql {index_plans} SET enable_sort = off AS $$
BEGIN
    RETURN QUERY SELECT g.key FROM granary.grains g
    WHERE g.kind = p_kind AND g.key >= p_from AND g.key < p_before AND g.state = 1 ORDER BY g.key LIMIT p_limit;
END $$;

CREATE FUNCTION granary.due(p_by_ms bigint, p_owners bytea[], p_after_ms bigint, p_after_id bytea)
RETURNS SETOF granary.grains LANGUAGE plpgsql {index_plans} SET enable_sort = off AS $$
BEGIN
    RETURN QUERY SELECT g.* FROM granary.grains g
    WHERE (g.due_ms, g.id) > (p_after_ms, p_after_id) AND g.due_ms <= p_by_ms
        AND NOT EXISTS (
            SELECT FROM granary.hosts h
            WHERE h.host = g.holder AND h.incarnation = g.incarnation AND h.host = ANY (p_owners)
        )
    ORDER BY g.due_ms, g.id LIMIT 2000;
END $$;

-- Returns one row per host, or one without a host if there is none.
CREATE FUNCTION granary.heartbeat_v2(
    p_host bytea, p_incarnation bigint, p_address text, p_weight bigint, p_zone text, p_is_member boolean,
    p_is_first boolean, p_expiry_ms bigint, p_version bigint
) RETURNS TABLE (
    o_version bigint, o_tables bigint, o_host bytea, o_incarnation bigint, o_address text, o_weight bigint,
    o_zone text, o_epoch bigint
) LANGUAGE plpgsql SET lock_timeout = '2s' AS $$
DECLARE
    has_changed boolean := false;
BEGIN
    IF p_is_member THEN
        UPDATE granary.hosts SET seen_at = clock_timestamp() WHERE host = p_host AND incarnation = p_incarnation;
        IF NOT FOUND THEN
            INSERT INTO granary.hosts AS h
            VALUES (p_host, p_incarnation, p_address, p_weight, p_zone, nextval('granary.ballots'), clock_timestamp())
            ON CONFLICT (host) DO UPDATE SET incarnation = p_incarnation, address = p_address, weight = p_weight,
                zone = p_zone, epoch = excluded.epoch, seen_at = excluded.seen_at
            WHERE h.incarnation < p_incarnation;
            has_changed := FOUND;
        END IF;
    ELSE
        DELETE FROM granary.hosts WHERE host = p_host AND incarnation = p_incarnation;
        has_changed := FOUND;
    END IF;
    DELETE FROM granary.hosts WHERE host IN (
        SELECT h.host FROM granary.hosts h
        WHERE h.host <> p_host
            AND (h.seen_at < now() - p_expiry_ms * interval '1 ms' OR (p_is_first AND h.address = p_address))
        FOR UPDATE SKIP LOCKED
    );
    IF has_changed OR FOUND OR (SELECT version FROM granary.cluster) < p_version THEN
        UPDATE granary.cluster SET version = greatest(version, p_version) + 1;
    ELSE
        SET LOCAL synchronous_commit = off;
    END IF;
    RETURN QUERY
    SELECT c.version, (SELECT coalesce(sum(t.version), 0)::bigint FROM granary.metadata t),
        h.host, h.incarnation, h.address, h.weight, h.zone, h.epoch
    FROM granary.cluster c LEFT JOIN granary.hosts h ON true ORDER BY h.host;
END $$;
