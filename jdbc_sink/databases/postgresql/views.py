"""Makes the views of a column again, since PostgreSQL cannot change its type under them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import sqlalchemy as sql

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from windowed_base.clients.sql.databases.catalog import Column
    from windowed_base.clients.sql.databases.names import TableName

# Each view comes after those that it reads. The names in the definitions are right for the present
# search path. A new view gets the default privileges of its creator, so those are taken back.
_VIEWS = sql.text("""
WITH RECURSIVE used (id, path) AS (
    SELECT CAST(to_regclass(:table) AS oid), ARRAY[CAST(to_regclass(:table) AS oid)]
    UNION
    SELECT ev_class, path || ev_class FROM used
    JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = id
    JOIN pg_rewrite r ON classid = 'pg_rewrite'::regclass AND objid = r.oid AND ev_type = '1'
    WHERE ev_class <> ALL (path) AND (cardinality(path) > 1 OR refobjsubid = (
        SELECT attnum FROM pg_attribute WHERE attrelid = id AND attname = :column))
), views AS (
    SELECT id, max(cardinality(path)) AS depth FROM used WHERE cardinality(path) > 1 GROUP BY id
)
SELECT name,
    relkind = 'v' AND NOT relhastriggers
        AND NOT EXISTS (SELECT FROM pg_rewrite WHERE ev_class = id AND ev_type <> '1')
        AND NOT EXISTS (SELECT FROM pg_seclabel WHERE objoid = id)
        AND NOT EXISTS (
            SELECT FROM pg_attribute WHERE attrelid = id AND (atthasdef OR attacl IS NOT NULL)
        ) AS is_plain,
    ARRAY[format('CREATE VIEW %s %s AS %s', name,
        'WITH (' || array_to_string(reloptions, ', ') || ')', pg_get_viewdef(id))]
    || ARRAY(
        SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM pg_default_acl, aclexplode(defaclacl) WHERE defaclobjtype = 'r')
    || format('ALTER VIEW %s OWNER TO %s', name, relowner::regrole)
    || ARRAY(
        SELECT format('GRANT %s ON %s TO %s %s', privilege_type, name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)
        FROM aclexplode(coalesce(relacl, acldefault('r', relowner))))
    || ARRAY(
        SELECT format('COMMENT ON %s IS %L', coalesce(
            'COLUMN ' || name || '.' || quote_ident(attname), 'VIEW ' || name), description)
        FROM pg_description LEFT JOIN pg_attribute ON (attrelid, attnum) = (objoid, objsubid)
        WHERE classoid = 'pg_class'::regclass AND objoid = id) AS statements
FROM views JOIN pg_class c ON c.oid = id, format('%s.%I', relnamespace::regnamespace, relname) name
ORDER BY depth, name
""")


def views_with_text_casts(connection: Connection, table: TableName, column: Column) -> list[str]:
    """PostgreSQL prints max(c) of a varchar as max((c)::text), just as it prints a user's cast."""
    name = re.escape(column.name.replace('"', '""'))
    cast = re.compile(rf'[(.]"?{name}"?\)::text\b')
    views = connection.execute(_VIEWS, {"table": table.quoted(connection), "column": column.name})
    return [view.name for view in views if cast.search(view.statements[0])]


def around_views(
    connection: Connection, table: TableName, column: Column, statements: list[str]
) -> list[str]:
    """Drop the column's views before the statements, and restore them with their grants after.

    One that has more than that, such as a trigger or stored rows, stays and makes them fail.
    """
    values = {"table": table.quoted(connection), "column": column.name}
    views = [view for view in connection.execute(_VIEWS, values) if view.is_plain]
    if not views:
        return statements
    drop = f"DROP VIEW {', '.join(view.name for view in views)}"
    return [drop, *statements, *(statement for view in views for statement in view.statements)]
