-- A request for a status read remains until the read has been stored, so that one that fails is repeated.

COMMENT ON COLUMN status_reads.requested_at IS 'When a read was last requested. NULL: one that started later has been stored.';
