-- The step from format 1 to 2. Renaming a function keeps its grants.
ALTER FUNCTION greenroom_read_v1 RENAME TO greenroom_read_v2;

-- With the previous value, PostgreSQL 15 refuses some rows as too big.
ALTER TABLE greenroom_writes SET (toast_tuple_target = 8000);
