-- Finds the first event of each list whose delivery has a status. It returns one row for each list, in their order.
--
-- $1      The endpoint of each list.
-- $2, $3  The positions in $4 at which each list starts and ends.
-- $4      The events of all lists.
-- $5      The status.

SELECT (SELECT listed.event_id
          FROM unnest(($4::uuid[])[asked.first_position : asked.last_position]) WITH ORDINALITY AS listed (event_id, nth)
         WHERE EXISTS (SELECT FROM (SELECT endpoint_id, status FROM outbox_status
                                     WHERE event_id = listed.event_id OFFSET 0) AS s
                        WHERE s.endpoint_id = asked.endpoint_id AND s.status = $5)
         ORDER BY listed.nth LIMIT 1)
  FROM unnest($1::uuid[], $2::bigint[], $3::bigint[])
       WITH ORDINALITY AS asked (endpoint_id, first_position, last_position, nth)
 ORDER BY asked.nth
