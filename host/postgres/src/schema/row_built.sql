-- The indexes that all rows of a table are in, so that a lookup need not search for a row that is not. That search steps
-- over every version of a row that some open transaction may still see.
--
-- A host first names the indexes, behind the barrier. From then on, whoever stores a row without one of them takes it out
-- of the list in the same transaction. A later search that finds no other such row confirms the list.
CREATE TABLE granary.row_built (tab bigint PRIMARY KEY, indexes bigint[] NOT NULL, is_confirmed boolean NOT NULL);
