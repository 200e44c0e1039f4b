-- Every event that names a ref was parsed for the index of commits, although most events of an application list none.
--
-- The function finds the same commits as before, so the index stays valid and is not rebuilt.

CREATE OR REPLACE FUNCTION surehook_push_commits(payload bytea, digits integer) RETURNS text[]
LANGUAGE plpgsql IMMUTABLE STRICT COST 2000 AS $$
DECLARE
    -- Each use of the argument would decompress a large payload again.
    bytes bytea := payload || ''::bytea;
    push jsonb;
    ids text[];
BEGIN
    -- JSON can also spell a letter of these keys as an escape sequence.
    IF position('"after"' IN bytes) = 0 AND position('"head_commit"' IN bytes) = 0 AND position('"commits"' IN bytes) = 0
       AND position(E'\\\\u00' IN bytes) = 0 THEN
        RETURN '{}';
    END IF;
    BEGIN
        push := replace(convert_from(bytes, getdatabaseencoding()), E'\\u0000', E'\\u0001')::jsonb;
        ids := ARRAY[left(push ->> 'after', digits), left(push #>> '{head_commit,id}', digits)];
        IF jsonb_typeof(push -> 'commits') = 'array' THEN
            FOR i IN 0 .. jsonb_array_length(push -> 'commits') - 1 LOOP
                ids := ids || left(push #>> ARRAY['commits', i::text, 'id'], digits);
            END LOOP;
        END IF;
        RETURN array_remove(ids, NULL);
    EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
        RETURN NULL;
    END;
END $$;
COMMENT ON FUNCTION surehook_push_commits IS 'The leading digits of the commit ids in a push payload. Empty or NULL if the payload is not valid. Internal.';
