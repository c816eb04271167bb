-- Puts the tables of row_tables.sql into service.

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
