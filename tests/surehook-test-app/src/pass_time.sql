-- Moves the schedule of all forge connections back, as if that many seconds had passed. The tests in Python use it too.
UPDATE forges SET next_listing_at = next_listing_at - interval '1 second' * :seconds,
                  failing_since = failing_since - interval '1 second' * :seconds,
                  last_listing_at = last_listing_at - interval '1 second' * :seconds,
                  last_success_at = last_success_at - interval '1 second' * :seconds,
                  last_hook_at = last_hook_at - interval '1 second' * :seconds,
                  created_at = created_at - interval '1 second' * :seconds;
UPDATE forge_budgets SET spent_until = spent_until - interval '1 second' * :seconds,
                         git_spent_until = git_spent_until - interval '1 second' * :seconds,
                         held_until = held_until - interval '1 second' * :seconds,
                         deferred_at = deferred_at - interval '1 second' * :seconds;
UPDATE remote_hints SET changed_at = changed_at - interval '1 second' * :seconds,
                        unchanged_at = unchanged_at - interval '1 second' * :seconds
 WHERE changed_at IS NOT NULL;
UPDATE remotes SET next_poll_at = next_poll_at - interval '1 second' * :seconds,
                   waiting_since = waiting_since - interval '1 second' * :seconds,
                   failing_since = failing_since - interval '1 second' * :seconds,
                   last_poll_at = last_poll_at - interval '1 second' * :seconds,
                   last_success_at = last_success_at - interval '1 second' * :seconds,
                   last_hook_at = last_hook_at - interval '1 second' * :seconds;
UPDATE forge_recovery SET started_at = started_at - interval '1 second' * :seconds;
UPDATE forge_reports SET received_at = received_at - interval '1 second' * :seconds WHERE is_pending;
UPDATE forge_awaited_refs SET found_at = found_at - interval '1 second' * :seconds,
                              awaited_since = awaited_since - interval '1 second' * :seconds;
