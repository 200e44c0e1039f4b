"""Decides how long each table, view and function must stay: permanently, or for one release if it is internal."""

import json
import re
from typing import NamedTuple

import formats
from installation import DATABASES

# The internal objects that a release uses. Only the last format's file is enforced.
INTERNAL_FILE = "internal-sql.txt"
# The beginnings of SQL comments. An unused object remains only for processes of the previous release.
INTERNAL, UNUSED = "Internal.", "Internal. Unused"
MANUAL = formats.ROOT.parents[1] / "docs"
MANUAL_PAGES = ("*.md", "guides/**/*.md", "reference/**/*.md")
CATALOG = """
SELECT json_build_array(
           format('sql function %s(%s) returns %s', proname, pg_get_function_arguments(oid), pg_get_function_result(oid)),
           coalesce(obj_description(oid, 'pg_proc'), ''))
  FROM pg_proc WHERE pronamespace = 'public'::regnamespace;
SELECT json_build_array(
           format('sql column %s.%s %s', relname, attname, format_type(atttypid, atttypmod)),
           coalesce(obj_description(c.oid, 'pg_class'), ''))
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
 WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p', 'v', 'm') AND NOT relispartition
   AND attnum > 0 AND NOT attisdropped;
"""
LINE = re.compile(r"sql (function|column) ([^.(]+)")


class Promised(NamedTuple):
    """The lines that all later releases must have, and those that the next one must have."""

    permanent: set
    internal: set


def read_catalog(site):
    """Maps the line of each function and column to the comment of its function, table or view."""
    return dict(json.loads(row) for database in DATABASES for row in site.sql(CATALOG, database).splitlines())


def promised_by(catalog):
    permanent = {line for line, comment in catalog.items() if not comment.startswith(INTERNAL)}
    used = {line for line, comment in catalog.items() if not comment.startswith(UNUSED)}
    return Promised(permanent, used - permanent)


def released():
    permanent = set(filter(LINE.match, formats.facts("interface.txt")))
    return Promised(permanent, set(formats.read_lines(formats.numbers()[-1], INTERNAL_FILE)))


def read_manual():
    return "\n".join(page.read_text() for pattern in MANUAL_PAGES for page in MANUAL.glob(pattern))


def violations(catalog, promised, manual):
    """Describes each promised line that the catalog lacks, and each object whose comment is wrong."""
    found = {f"removed or changed: {line}" for line in (promised.permanent | promised.internal) - catalog.keys()}
    permanent_objects = {LINE.match(line).groups() for line in promised.permanent}
    for line, comment in catalog.items():
        kind, name = LINE.match(line).groups()
        if (kind, name) in permanent_objects:
            if comment.startswith(INTERNAL):
                found.add(f"{name} is released, and cannot become internal")
        elif not comment.startswith(INTERNAL) and not re.search(rf"`{re.escape(name)}[`(]", manual):
            found.add(f"{name} is new: start its comment with '{INTERNAL}', or document it in the manual")
    return sorted(found)
