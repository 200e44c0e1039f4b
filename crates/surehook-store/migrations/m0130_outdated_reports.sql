-- m0117 copies forge_pushers into pending reports, even if their ref has been captured since. Such a report could move the
-- ref back to an old commit. Release 0.6.0 deleted them in every poll, and this does it once. The original rows remain.

DELETE FROM forge_reports AS report
 USING forge_pushers AS pusher
  JOIN remotes USING (connection_id, upstream_id)
  JOIN repository_refs AS captured USING (repository_id, ref)
 WHERE (report.connection_id, report.upstream_id, report.ref, report.received_at)
       = (pusher.connection_id, pusher.upstream_id, pusher.ref, pusher.received_at)
   AND report.is_pending
   AND captured.seq > 0
   AND captured.updated_at >= report.received_at;

COMMENT ON TABLE forge_pushers IS 'Unused since release 0.6.0, which replaced it with forge_reports.';
