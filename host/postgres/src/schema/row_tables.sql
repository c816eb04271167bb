-- Grains' rows and their index entries. All of it can be made again from the grains.

-- One row, which exists once these tables do. granary.migrations has the version of the whole schema.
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
