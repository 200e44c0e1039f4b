-- A repository that takes over a name also comes under the grants for that name. They were not made for it, so they must not
-- follow it to its next name.
ALTER TABLE token_grants ADD COLUMN inherited_by uuid;
COMMENT ON COLUMN token_grants.inherited_by IS 'The repository that last came under this grant by taking over its name. The grant does not follow that repository when it is renamed.';
