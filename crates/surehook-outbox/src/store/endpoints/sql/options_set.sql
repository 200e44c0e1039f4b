-- Changes the delivery options of an endpoint. It is one statement, because the caller need not be in a transaction.
--
-- $1      The endpoint.
-- $2, $3  Whether to set the CA certificates, and their new value.
-- $4      The accepted statuses, or NULL to keep them.
-- $5, $6  Whether to set the signature prefix, and its new value.
-- $7      The allowed ranges, or NULL to keep them.
UPDATE endpoints
   SET ca_certificates = CASE WHEN $2 THEN $3 ELSE ca_certificates END,
       accept_statuses = coalesce($4, accept_statuses),
       allowed_ranges = coalesce($7::text[]::cidr[], allowed_ranges),
       signature_prefix = CASE WHEN $5 THEN $6 ELSE signature_prefix END,
       updated_at = clock_timestamp()
 WHERE endpoint_id = $1
