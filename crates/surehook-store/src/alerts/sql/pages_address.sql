-- Addresses to the present alert endpoints each open page that none of them has received. An endpoint with a scope
-- receives no pages.
--
-- Returns the ids of those pages.
UPDATE alert_pages AS p SET recipients = present.ids
  FROM (SELECT array_agg(endpoint_id) AS ids FROM endpoints
         WHERE state <> 'removed' AND 'surehook.alert' = ANY (event_types)
           AND aggregate_id IS NULL AND aggregate_group IS NULL) AS present
 -- The `coalesce` is the expression of the index `alert_pages_by_end`. Without endpoints, `ids` is NULL and selects nothing.
 WHERE coalesce(p.resolved_at, 'infinity') = 'infinity' AND NOT (p.recipients && present.ids)
RETURNING p.page_id
