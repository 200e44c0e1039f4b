-- Sets the cursors of new refs without any event, and marks them as held for lack of evidence of a push.
--
-- $1  The repository.
-- $2  The names of the refs. The following arrays are in the same order.
-- $3  Their values.
-- $4  The numbers of their cursors, as the caller read them.
-- $5  Their offsets in the reflogs.
-- $6  The hash of the line before each offset.
-- $7  The hash of the first line of the reflog.
INSERT INTO repository_refs AS r (repository_id, hold, ref, value, seq, log_offset, log_line_hash, log_birth_hash)
SELECT $1, 'held', ref, value, seq, log_offset, log_line_hash, log_birth_hash
  FROM unnest($2::bytea[], $3::bytea[], $4::bigint[], $5::bigint[], $6::bytea[], $7::bytea[])
       AS n (ref, value, seq, log_offset, log_line_hash, log_birth_hash)
ON CONFLICT (repository_id, ref) DO UPDATE
   SET hold = 'held', value = excluded.value, log_offset = excluded.log_offset,
       log_line_hash = excluded.log_line_hash, log_birth_hash = excluded.log_birth_hash, updated_at = now()
 -- An existing cursor must not have advanced, and must be that of an absent ref: its value is all zeros, in either
 -- object format.
 WHERE r.seq = excluded.seq AND r.hold IS NULL AND btrim(r.value, decode('00', 'hex')) = ''
