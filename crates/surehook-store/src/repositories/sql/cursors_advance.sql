-- Advances the cursors of refs, unless they have moved since the capture read them.
--
-- $1  The repository.
-- $2  The names of the refs, each once. The following arrays are in the same order.
-- $3  The number that each cursor must still have.
-- $4  The value that it must still have.
-- $5  Its new value.
-- $6  Its new number.
-- $7  Its new offset in the reflog.
-- $8  The hash of the line before that offset.
-- $9  The hash of the first line of the reflog.
--
-- Returns a row for each cursor that was written. The caller rolls back if one is missing.
--
-- An upsert always probes the primary key. A join may scan all refs of the repository once per update, because the
-- statistics are stale during a large push.
INSERT INTO repository_refs AS r (repository_id, ref, value, seq, log_offset, log_line_hash, log_birth_hash)
SELECT $1, ref, value, seq, log_offset, log_line_hash, log_birth_hash
  FROM unnest($2::bytea[], $5::bytea[], $6::bigint[], $7::bigint[], $8::bytea[], $9::bytea[])
       AS n (ref, value, seq, log_offset, log_line_hash, log_birth_hash)
ON CONFLICT (repository_id, ref) DO UPDATE
   SET value = excluded.value, seq = excluded.seq, log_offset = excluded.log_offset,
       log_line_hash = excluded.log_line_hash, log_birth_hash = excluded.log_birth_hash,
       set_aside = NULL, hold = NULL, updated_at = now()
 -- `excluded` has only the table's columns, so the expected state is looked up in the arrays.
 WHERE r.seq = ($3::bigint[])[array_position($2, r.ref)] AND r.value = ($4::bytea[])[array_position($2, r.ref)]
-- `xmax` is zero in an inserted row, and set in one that the upsert has locked and updated.
RETURNING ref, xmax = 0 AS inserted
