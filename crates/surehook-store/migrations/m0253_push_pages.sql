-- This queue is usually empty. If VACUUM truncated it, a capture would cache a plan that scans it, and use that plan
-- when it is full.

ALTER TABLE pushes SET (vacuum_truncate = false);
