-- ALTER DEFAULT PRIVILEGES, which is meant for an application's tables, let its roles read the credentials of forges and
-- remotes, or create tokens and sessions.

SELECT outbox_revoke_default_privileges('{forge_secrets, remote_secrets, tokens, dashboard_sessions, dashboard_links}');
