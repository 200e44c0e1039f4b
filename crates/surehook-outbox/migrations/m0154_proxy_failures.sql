-- A failure of the outbound proxy has its own cause code, and must not be described as a fault of the receiver.

CREATE OR REPLACE FUNCTION outbox_describe_cause(cause text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE
AS $function$
    SELECT CASE
        WHEN starts_with(cause, 'http_3') THEN format('it responds with a redirect (HTTP %s), which is not followed', substr(cause, 6))
        WHEN starts_with(cause, 'http_') THEN 'it responds with HTTP ' || substr(cause, 6)
        WHEN cause = 'connection_refused' THEN 'it refuses connections'
        WHEN cause = 'connection_lost' THEN 'it closes the connection without a response'
        WHEN cause = 'unreachable' THEN 'its host cannot be reached'
        WHEN cause = 'timeout' THEN 'it does not respond in time'
        WHEN cause = 'proxy' THEN 'the sender''s proxy does not connect to it'
        WHEN cause = 'dns' THEN 'its host name cannot be resolved'
        WHEN cause = 'private_address' THEN 'its host has an address that is not public'
        WHEN cause = 'certificate_expired' THEN 'its TLS certificate has expired'
        WHEN cause = 'certificate_name' THEN 'its TLS certificate is for another host'
        WHEN starts_with(cause, 'certificate') THEN 'its TLS certificate is not trusted'
        WHEN cause = 'client_certificate' THEN 'it does not accept the client certificate'
        WHEN cause = 'tls' THEN 'the TLS handshake fails'
        WHEN cause = 'not_sent' THEN 'its URL or one of its headers is not valid'
        ELSE 'it sends no valid HTTP response' END
$function$;
