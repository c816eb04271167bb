-- Every role that may use the grains may use their rows. A host that lacks a right on any table refuses to start.
DO $$
DECLARE
    a record;
BEGIN
    FOR a IN SELECT e.* FROM pg_class c, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) e
        WHERE c.oid = 'granary.grains'::regclass
    LOOP
        EXECUTE format(
            'GRANT %s ON {tables} TO %s',
            a.privilege_type, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        );
    END LOOP;
END $$;
