"""Describes a database's migrations, functions and columns as lines of text."""

import json
import re

from installation import DATABASES, Installation

# The start of the SQL comment of an object that remains only for processes of the previous release.
UNUSED = re.compile(r"(Internal\. )?Unused(\.| since)")
# The history also has an entry for each release's functions, which the next release may change.
MIGRATIONS = """
SELECT format('sql migration %s %s %s', component, name, text_hash) FROM surehook_migrations
 WHERE NOT starts_with(name, 'functions ')
"""
# A function has a line for each number of arguments that it takes, so a parameter can gain a default, but not lose it.
CATALOG = """
SELECT json_build_array(
           format('sql function %s(%s) returns %s, called with %s', proname,
                  pg_get_function_identity_arguments(oid), pg_get_function_result(oid), arguments),
           array_remove(ARRAY[obj_description(oid, 'pg_proc')], NULL))
  FROM pg_proc, generate_series(pronargs - pronargdefaults, pronargs::integer) AS arguments
 WHERE pronamespace = 'public'::regnamespace;
SELECT json_build_array(
           format('sql column %s.%s %s', relname, attname, format_type(atttypid, atttypmod)),
           array_remove(ARRAY[obj_description(c.oid, 'pg_class'), col_description(c.oid, attnum)], NULL))
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
 WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p', 'v', 'm') AND NOT relispartition
   AND attnum > 0 AND NOT attisdropped;
"""


def migrations(site: Installation) -> set[str]:
    return {line for database in DATABASES for line in site.sql(MIGRATIONS, database).splitlines()}


def read_catalog(site: Installation) -> dict[str, list[str]]:
    """Maps the line of each function and column to its comments, which for a column include that of its table."""
    return dict(json.loads(row) for database in DATABASES for row in site.sql(CATALOG, database).splitlines())


def in_use(catalog: dict[str, list[str]]) -> set[str]:
    return {line for line, comments in catalog.items() if not any(map(UNUSED.match, comments))}
