-- Notes the objects that exist before the migrations, and their grants, until the end of the transaction.
--
-- {OBJECTS}  privileges_objects.sql
DO $$ BEGIN
    PERFORM set_config('surehook.earlier_objects',
        coalesce(jsonb_agg(jsonb_build_object('kind', o.kind, 'id', o.id, 'name', o.name, 'acl', o.acl::text))::text, ''), true)
       FROM ({OBJECTS}) AS o;
END $$;
