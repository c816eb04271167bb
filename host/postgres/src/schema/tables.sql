-- Ballots come from a sequence, so that deleting a grain cannot bring an old one back.
CREATE SEQUENCE granary.ballots;

-- One row. The version rises whenever the list of hosts changes.
CREATE TABLE granary.cluster (version bigint NOT NULL);
-- Without this, a publication of all tables would make every update of a table without a key fail.
ALTER TABLE granary.cluster REPLICA IDENTITY FULL;
INSERT INTO granary.cluster VALUES (0);

CREATE TABLE granary.hosts (
    host bytea PRIMARY KEY,
    incarnation bigint NOT NULL,
    address text NOT NULL,
    weight bigint NOT NULL,
    zone text NOT NULL,
    -- Changes when the host may have lost grains.
    epoch bigint NOT NULL,
    seen_at timestamptz NOT NULL
);

-- The revisions, the types' configuration and the certificate authority.
CREATE TABLE granary.metadata (id bytea PRIMARY KEY, version bigint NOT NULL, bytes bytea NOT NULL);

CREATE TABLE granary.wasm_modules (
    hash bytea PRIMARY KEY,
    bytes bytea NOT NULL,
    stored_at timestamptz NOT NULL DEFAULT now()
);

-- Each grain's owner and last commit. Most commits change no indexed column, and the free space keeps them HOT updates.
CREATE TABLE granary.grains (
    ballot bigint NOT NULL,
    incarnation bigint NOT NULL DEFAULT 0,
    seq bigint NOT NULL DEFAULT 0,
    revision bigint NOT NULL DEFAULT 0,
    image_seq bigint NOT NULL DEFAULT 0,
    image_bytes bigint NOT NULL DEFAULT 0,
    -- The space that the commits since the image take.
    log_bytes bigint NOT NULL DEFAULT 0,
    due_ms bigint,
    -- 0: never written, or deleted. 1: exists. 2: deleted, but keeps replies or messages.
    state smallint NOT NULL DEFAULT 0,
    has_dead_letters boolean NOT NULL DEFAULT false,
    -- Whether the last append was a repeat. RETURNING cannot see the old row.
    is_repeat boolean NOT NULL DEFAULT false,
    id bytea PRIMARY KEY,
    holder bytea,
    hash bytea NOT NULL DEFAULT decode(repeat('00', 16), 'hex'),
    head bytea,
    kind text COLLATE "C" NOT NULL,
    -- Not text, because a key may contain NUL.
    key bytea NOT NULL
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05);
CREATE INDEX grains_by_name ON granary.grains (kind, key) WHERE state > 0;
CREATE INDEX grains_by_due ON granary.grains (due_ms, id) WHERE due_ms IS NOT NULL;
CREATE INDEX grains_with_dead_letters ON granary.grains (kind, key) WHERE has_dead_letters;
CREATE INDEX grains_without_memory ON granary.grains (state) WHERE state <> 1;

-- A grain's image and later commits. seq is that of the last commit in the row.
CREATE TABLE granary.chunks (
    seq bigint NOT NULL,
    id bytea NOT NULL,
    bytes bytea NOT NULL,
    PRIMARY KEY (id, seq)
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_cost_delay = 0);
-- The hosts compress.
ALTER TABLE granary.chunks ALTER bytes SET STORAGE EXTERNAL;
