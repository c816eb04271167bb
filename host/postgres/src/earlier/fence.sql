-- Takes away every name through which a host of version 1 writes. Its only other writes are those of a restore, which
-- begins by locking granary.tables, and the script that creates the tables for rows (see granary.leading_number).

ALTER TABLE granary.tables RENAME TO metadata;
ALTER INDEX granary.tables_pkey RENAME TO metadata_pkey;
ALTER TABLE granary.modules RENAME TO wasm_modules;
ALTER INDEX granary.modules_pkey RENAME TO wasm_modules_pkey;

-- An append that already waits for this transaction's locks then fails on may_append, and a heartbeat on granary.tables.
DO $$
DECLARE
    f record;
BEGIN
    FOR f IN SELECT oid::regprocedure AS signature, proname FROM pg_proc
        WHERE pronamespace = 'granary'::regnamespace AND proname IN (
            'may_append', 'append', 'acquire', 'release', 'collect', 'compact', 'heartbeat', 'append_rows', 'use_rows',
            'void_checks', 'begin_check', 'pass_check', 'next_chore', 'sweep_rows', 'load_rows', 'index_rows',
            'changed_rows'
        )
    LOOP
        EXECUTE format('ALTER FUNCTION %s RENAME TO %I', f.signature, f.proname || '_v2');
    END LOOP;
END $$;

-- None of these hosts is live, and a heartbeat in the future would never expire.
DELETE FROM granary.hosts;
UPDATE granary.cluster SET version = version + 1;
