-- Puts the tables of rows.sql into service.

-- Every role that may use the grains may use their rows. A host that lacks a right on any table refuses to start.
DO $$
DECLARE
    a record;
BEGIN
    FOR a IN SELECT e.* FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) e
        WHERE c.oid = 'granary.grains'::regclass
    LOOP
        EXECUTE format(
            'GRANT %s ON granary.row_schema, granary.row_tables, granary.row_indexes, granary.rows, '
                'granary.row_entries, granary.row_unclaimed TO %s',
            a.privilege_type, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        );
    END LOOP;
END $$;

-- This lock holds up no commit. The timeout outlasts the second after which an autovacuum gives way.
SET LOCAL lock_timeout = '2s';
LOCK granary.grains IN SHARE UPDATE EXCLUSIVE MODE;
-- Last, because commits wait from here on.
SET LOCAL lock_timeout = '500ms';
CREATE TRIGGER follow_grain AFTER UPDATE OF state, revision ON granary.grains FOR EACH ROW
WHEN (
    (OLD.state <> NEW.state OR OLD.revision <> NEW.revision)
    AND strpos(coalesce(current_setting('granary.edited', true), ''), encode(NEW.id, 'hex')) = 0
) EXECUTE FUNCTION granary.follow_grain();
