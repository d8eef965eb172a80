"""Applies `user=` and `properties=` to a URL as Spark's JDBC writer and the Java drivers do."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from windowed_base.clients.sql.server_options import BadUrl, Options
from windowed_base.clients.sql.server_urls import UrlParts, has_own_syntax, server_url, url_parts
from windowed_base.messages.errors import BadArgument

# Spark's options that change no stored value: tuning, and those that only its reader uses.
_IGNORED = frozenset(
    name.lower()
    for name in re.findall(
        r"\w+",
        """batchsize cascadeTruncate customSchema driver fetchsize hint isolationLevel lowerBound
        numPartitions partitionColumn preferTimestampNTZ prepareQuery pushDownAggregate
        pushDownJoin pushDownLimit pushDownOffset pushDownPredicate pushDownTableSample
        queryTimeout refreshKrb5Config truncate upperBound""",
    )
)
_CREATE_FIRST = "Create the table with CREATE TABLE before the first run, and remove this property"
_KERBEROS = "Get a ticket with kinit before the job starts, and remove this property"
_REFUSED = {
    "createtablecolumntypes": _CREATE_FIRST,
    "createtableoptions": _CREATE_FIRST,
    "tablecomment": _CREATE_FIRST,
    "dbtable": "Pass the table as table=",
    "query": "Pass the table as table=, or a statement as mode=sql(…)",
    "url": "Pass the URL as the first argument",
    "keytab": _KERBEROS,
    "principal": _KERBEROS,
    "connectionprovider": "Remove it, and pass a function as password= if logins need a token",
    # Spark's manual has it for reading only, but whoever passes it expects its settings.
    "sessioninitstatement": (
        "Remove it. For settings of the session, use the property options (PostgreSQL) or"
        " sessionVariables (MySQL and MariaDB)"
    ),
}
_FILE = re.compile(r"(jdbc:)?(sqlite|duckdb)\b")


def with_properties(
    database: Any, *, user: str | None = None, properties: Mapping[str, Any] | None = None
) -> Any:
    """Return the URL with the user and the properties in it, or else `database` as it is.

    If both set an option, the URL wins for the JDBC drivers of PostgreSQL and MariaDB, and the
    property for MySQL's, SQL Server's and URLs that are not JDBC's. For Oracle, they must agree.

    Raises:
        BadArgument: A property is not supported, or `database` is not a URL.

    Example:
        >>> with_properties("jdbc:postgresql://db/shop", user="etl", properties={"ssl": True})
        'jdbc:postgresql://etl:@db/shop?ssl=true'
    """
    if user is None and properties is None:
        return database
    given = _checked(user, {} if properties is None else properties)
    text = _text(database)
    if text is None:
        argument = "properties" if user is None else "user"
        allowed = f"An engine or a connection has its own. Pass a URL, or remove {argument}="
        raise BadArgument(argument=argument, value="…", allowed=allowed)
    driver = next((value for name, value in given.items() if name.lower() == "driver"), "")
    given = {name: value for name, value in given.items() if name.lower() not in _IGNORED}
    if _FILE.match(text):
        # Their Java drivers ignore a login.
        _only_login(given, "Put the settings of a database file into its URL, or pass an engine")
        return database
    if has_own_syntax(text):
        return server_url(text, properties=given).render_as_string(hide_password=False)
    if driver.startswith("org.mariadb."):
        text = re.sub("(?i)^jdbc:mysql:", "jdbc:mariadb:", text)
    url = server_url(text)
    parts = url_parts(text)
    if parts is None:
        login = _only_login(given, "Put the driver's options into SQLAlchemy's URL")
        url = url.set(username=login.get("user"), password=login.get("password"))
        return url.render_as_string(hide_password=False)
    try:
        merged = _merged(parts, given)
        server_url(merged)
    except BadUrl as error:
        allowed = str(error)
    except BadArgument as error:
        allowed = str(error.values["allowed"])
    else:
        return merged
    raise _bad(allowed)


def _text(database: Any) -> str | None:
    if hasattr(database, "render_as_string"):
        return str(database.render_as_string(hide_password=False))
    return database.strip() if isinstance(database, str) else None


def _bad(allowed: str) -> BadArgument:
    return BadArgument(argument="properties", value="…", allowed=allowed)


def _checked(user: Any, properties: Any) -> Options:
    """Return the properties as text, with the user among them."""
    if not isinstance(properties, Mapping) or not all(isinstance(key, str) for key in properties):
        raise _bad("Pass a dict, such as {'user': 'etl', 'ssl': 'true'}")
    if not isinstance(user, str | None):
        raise BadArgument(argument="user", value=type(user).__name__, allowed="Pass a string")
    found = {} if user is None else {"user": user}
    for name, value in properties.items():
        if not re.fullmatch(r"[\w.$-]+", name):
            raise _bad("Each key must be the name of one option")
        if name.lower() in _REFUSED:
            raise _bad(f"The property {name} is not supported. {_REFUSED[name.lower()]}")
        if not isinstance(value, str | int | float | None):
            raise _bad(f"The property {name} is of type {type(value).__name__}. Pass a string")
        if value is not None:
            text = str(value).lower() if isinstance(value, bool) else str(value)
            key = name.lower() if name.lower() in ("user", "password") else name
            if found.setdefault(key, text) != text:
                raise _bad(f"The property {name} has two values. Remove one")
    return found


def _only_login(given: Options, remedy: str) -> Options:
    for name in given:
        if name not in ("user", "password"):
            raise _bad(f"The property {name} is not supported for this database. {remedy}")
    return given


def _merged(parts: UrlParts, given: Options) -> str:
    is_jdbc = parts.scheme.startswith("jdbc:")
    of_mysql = parts.scheme.startswith("jdbc:mysql") and not parts.is_for_mariadb(given)
    if is_jdbc and not of_mysql:
        given = {name: value for name, value in given.items() if name.lower() not in parts.options}
    given = dict(given)
    login = []
    for name, before_host in (("user", parts.user), ("password", parts.password)):
        value = given.pop(name, None)
        # MySQL's driver prefers a login before the host to the properties.
        if value is None or (is_jdbc and before_host):
            value = parts.options.get(name, before_host)
        # Unlike the options of MariaDB's URLs, this part can be percent-encoded.
        login.append(quote(value, safe="", errors="surrogatepass"))
    replaced = {"user", "password", *map(str.lower, given)}
    pairs = [
        pair
        for pair in filter(None, parts.query.split("&"))
        if pair.partition("=")[0].lower() not in replaced
    ]
    for name, value in given.items():
        if not parts.scheme.startswith("jdbc:mariadb"):
            value = quote(value, safe="", errors="surrogatepass")
        elif "&" in value:
            raise BadUrl(f"With MariaDB's driver, the property {name} cannot contain &")
        pairs.append(f"{name}={value}")
    start = f"{parts.scheme}//{':'.join(login)}@" if any(login) else f"{parts.scheme}//"
    return f"{start}{parts.hosts}/{parts.database}{'?' if pairs else ''}{'&'.join(pairs)}"
