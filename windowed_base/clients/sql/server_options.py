"""Translates the options of a server's URL, JDBC's among them, into those of the Python driver.

An option is passed on, translated, or dropped because it only tunes the Java driver. Any other is
refused, since it may ask for a protection that would silently be missing. Names ignore letter case.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Collection, Mapping

Options = dict[str, str]

# In place of a time zone: the one that the server gives a new session.
SERVER_ZONE = "SERVER"


class BadUrl(Exception):
    """What is wrong with a URL. The text never contains a password."""


def option_names(text: str) -> frozenset[str]:
    """Return the words of a text in lower case."""
    return frozenset(text.lower().split())


# ----------------------------------------------------------------------------
# PostgreSQL

_LIBPQ = option_names("""
    application_name channel_binding client_encoding connect_timeout dbname
    fallback_application_name gssdelegation gssencmode gsslib host hostaddr keepalives
    keepalives_count keepalives_idle keepalives_interval krbsrvname load_balance_hosts
    max_protocol_version min_protocol_version oauth_client_id oauth_client_secret oauth_issuer
    oauth_scope options passfile password port require_auth requirepeer service
    ssl_max_protocol_version ssl_min_protocol_version sslcert sslcertmode sslcompression sslcrl
    sslcrldir sslkey sslmode sslnegotiation sslpassword sslrootcert sslsni target_session_attrs
    tcp_user_timeout user
""")
_POSTGRESQL_RENAMED = {
    "applicationname": "application_name",
    "channelbinding": "channel_binding",
    "connecttimeout": "connect_timeout",
    "kerberosservername": "krbsrvname",
    "logintimeout": "connect_timeout",
}
_POSTGRESQL_TRANSLATED = option_names("currentSchema ssl sslfactory targetServerType")
_POSTGRESQL_TUNING = option_names("""
    adaptiveFetch assumeMinServerVersion autosave batchsize binaryTransfer binaryTransferDisable
    binaryTransferEnable cancelSignalTimeout characterEncoding charSet cleanupSavepoints
    defaultRowFetchSize fetchsize hostRecheckSeconds loadBalanceHosts loggerFile loggerLevel
    logServerErrorDetail logUnclosedConnections maxResultBuffer pgbouncer preferQueryMode
    preparedStatementCacheQueries preparedStatementCacheSizeMiB prepareThreshold receiveBufferSize
    reWriteBatchedInserts rewriteBatchedStatements sendBufferSize socketTimeout stringtype
    supa tcpKeepAlive tcpNoDelay useUnicode
""")
_SSL_MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
_FACTORIES = {
    "org.postgresql.ssl.LibPQFactory": "files",
    "org.postgresql.ssl.DefaultJavaSSLFactory": "system",
    "org.postgresql.ssl.NonValidatingFactory": "nothing",
}
_SERVER_TYPES = dict.fromkeys(("primary", "master", "preferPrimary", "any"), "read-write")

POSTGRESQL_NAMES = _LIBPQ | _POSTGRESQL_TRANSLATED | _POSTGRESQL_TUNING | set(_POSTGRESQL_RENAMED)


def postgresql_options(given: Options, scheme: str) -> Options:
    """Return libpq's options for those of a URL."""
    found = {new: given[old] for old, new in _POSTGRESQL_RENAMED.items() if old in given}
    found |= {name: value for name, value in given.items() if name in _LIBPQ}
    if "connect_timeout" in found:
        _number(found, "connect_timeout")
    if wanted := choice(given, "targetServerType", _SERVER_TYPES):
        found.setdefault("target_session_attrs", wanted)
    if given.get("currentschema"):
        path = re.sub(r"[\\\s]", r"\\\g<0>", given["currentschema"])
        found["options"] = f"{found.get('options', '')} -c search_path={path}".lstrip()
    trusted = choice(given, "sslfactory", _FACTORIES)
    if mode := choice(given, "sslmode", {each: each for each in _SSL_MODES}):
        found["sslmode"] = mode
    elif flag(given, "ssl"):
        # The Java driver takes ssl=true for verify-full, and libpq for require.
        verifies = scheme.startswith("jdbc:") and trusted != "nothing"
        found["sslmode"] = "verify-full" if verifies else "require"
    if trusted == "system" and mode != "disable":
        # This factory checks the certificate in every mode.
        found = {"sslrootcert": "system", **found, "sslmode": "verify-full"}
    if scheme.startswith("jdbc:") and os.environ.get("PGSSLMODE") in ("disable", "allow"):
        # The Java driver does not read this variable.
        found.setdefault("sslmode", "prefer")
    return found


def postgresql_zone(given: Options, scheme: str) -> str | None:
    """Return the zone that `options` sets. The Java driver overrides it with Java's own."""
    zones = re.findall(r"(?i)(?:-c\s*|--)timezone=(\S+)", given.get("options", ""))
    if not zones or scheme.startswith("jdbc:"):
        return None
    zone = _zone(zones[-1])
    if zone[0] in "+-" and not re.fullmatch(r"[+-]\d+", zones[-1]):
        # Except in a plain number, PostgreSQL counts westwards, as POSIX does.
        return {"+": "-", "-": "+"}[zone[0]] + zone[1:]
    return zone


# ----------------------------------------------------------------------------
# MySQL and MariaDB

_PYMYSQL = option_names("""
    bind_address charset client_flag collation connect_timeout host init_command local_infile
    password port program_name read_default_file read_default_group read_timeout sql_mode ssl_ca
    ssl_capath ssl_cert ssl_cipher ssl_key ssl_key_password unix_socket user write_timeout
""")
_MYSQL_RENAMED = {
    "allowloadlocalinfile": "local_infile",
    "allowlocalinfile": "local_infile",
    "localsocket": "unix_socket",
    "serversslcert": "ssl_ca",
    "ssl-ca": "ssl_ca",
    "ssl-cert": "ssl_cert",
    "ssl-key": "ssl_key",
}
_MYSQL_TRANSLATED = option_names("""
    connectTimeout disableSslHostnameVerification requireSSL sessionVariables socketTimeout ssl
    ssl-mode ssl_check_hostname ssl_disabled ssl_mode ssl_verify_cert ssl_verify_identity sslMode
    trustServerCertificate useSSL verifyServerCertificate
""")
# Text always travels as UTF-8, and `mysql_zone` reads the time zones, so both are among these.
_MYSQL_TUNING = option_names("""
    allowMultiQueries allowPublicKeyRetrieval autoReconnect batchsize binary_prefix
    cacheCallableStmts cachePrepStmts cacheResultSetMetadata cacheServerConfiguration
    characterEncoding characterSetResults connectionCollation connectionTimeZone defaultFetchSize
    elideSetAutoCommits failOverReadOnly fetchsize forceConnectionTimeZoneToSession
    maintainTimeStats maxAllowedPacket maxReconnects nullCatalogMeansCurrent permitMysqlScheme
    prepStmtCacheSize prepStmtCacheSqlLimit reconnect rewriteBatchedStatements serverTimezone
    tcpKeepAlive tcpNoDelay tinyInt1isBit use_unicode useBulkStmts useCompression useCursorFetch
    useJDBCCompliantTimezoneShift useLegacyDatetimeCode useLocalSessionState useServerPrepStmts
    preserveInstants timezone useTimezone useUnicode yearIsDateType zeroDateTimeBehavior
""")
_MYSQL_MODES = {
    **{name: name for name in ("DISABLED", "PREFERRED", "REQUIRED", "VERIFY_CA")},
    "VERIFY_IDENTITY": "VERIFY_IDENTITY",
    "disable": "DISABLED",
    "trust": "REQUIRED",
    "verify-ca": "VERIFY_CA",
    "verify-full": "VERIFY_IDENTITY",
    "verify_full": "VERIFY_IDENTITY",
    **dict.fromkeys(("true", "1"), "VERIFY_IDENTITY"),
    **dict.fromkeys(("false", "0"), "DISABLED"),
}
_STRICTNESS = ("DISABLED", "PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY")
# MariaDB's Java driver also takes jdbc:mysql: URLs. MySQL's driver has none of these options.
_ONLY_OF_MARIADB = option_names("""
    allowLocalInfile disableSslHostnameVerification localSocket permitMysqlScheme serverSslCert
    timezone trustServerCertificate useBulkStmts
""")

MYSQL_NAMES = _PYMYSQL | _MYSQL_TRANSLATED | _MYSQL_TUNING | set(_MYSQL_RENAMED)


def mysql_options(given: Options, scheme: str) -> Options:
    """Return PyMySQL's options for those of a URL, with `ssl_mode` for all switches of TLS."""
    found = {new: given[old] for old, new in _MYSQL_RENAMED.items() if old in given}
    found |= {name: value for name, value in given.items() if name in _PYMYSQL}
    for old, new in (("connectTimeout", "connect_timeout"), ("socketTimeout", "read_timeout")):
        if old.lower() in given and (milliseconds := _number(given, old)):
            found.setdefault(new, str(math.ceil(milliseconds / 1000)))
    if given.get("sessionvariables"):
        if "init_command" in found:
            raise BadUrl("Pass either sessionVariables or init_command, but not both")
        found["init_command"] = f"SET {given['sessionvariables']}"
    named = (choice(given, name, _MYSQL_MODES) for name in ("sslMode", "ssl-mode", "ssl_mode"))
    modes = list(filter(None, named))
    # useSsl=true overrides sslMode in MariaDB's Java driver, and is overridden by it in MySQL's.
    if not modes or (scheme.startswith("jdbc:mariadb") and flag(given, "useSSL")):
        modes += filter(None, [_mode_of_switches(given | found, scheme)])
    if modes:
        found["ssl_mode"] = max(modes, key=_STRICTNESS.index)
    return found


def is_for_mariadb(scheme: str, names: Collection[str]) -> bool:
    """Return whether only MariaDB's Java driver knows this scheme or one of these options."""
    if re.match("jdbc:(mariadb|mysql:(aurora|failover|load-balance|sequential))", scheme):
        return True
    spelled = scheme.startswith("jdbc:") and "useSsl" in names
    return spelled or not _ONLY_OF_MARIADB.isdisjoint(map(str.lower, names))


def mysql_zone(given: Options, *, of_mariadb: bool) -> str | None:
    """Return the zone to which the Java driver converts instants, unless that is Java's own."""
    zone, preserves = given.get("connectiontimezone"), flag(given, "preserveInstants")
    if not of_mariadb:
        zone = None if preserves is False else zone or given.get("servertimezone")
    elif preserves:
        zone = zone or given.get("timezone")
    elif flag(given, "useLegacyDatetimeCode") is False:  # Version 2 of the driver.
        zone = given.get("servertimezone") or SERVER_ZONE
    else:
        zone = None
    if not zone or zone.lower() in ("local", "auto", "disable", "disabled"):
        return None
    return SERVER_ZONE if zone.upper() == SERVER_ZONE else _zone(zone)


def _mode_of_switches(given: Options, scheme: str) -> str | None:
    """Return a mode that is at least as strict as the driver for which the URL was written."""
    switches = {flag(given, "useSSL"), flag(given, "ssl")}
    wanted = True in switches or flag(given, "requireSSL")
    if not wanted and (False in switches or flag(given, "ssl_disabled")):
        return "DISABLED"
    names = {flag(given, "ssl_verify_identity"), flag(given, "ssl_check_hostname")}
    if True in names:
        return "VERIFY_IDENTITY"
    # MariaDB's Java driver verifies by default, and MySQL's does not.
    trusts = flag(given, "trustServerCertificate") and given["trustservercertificate"] != "yes"
    by_default = wanted and scheme.startswith("jdbc:mariadb") and not trusts
    if by_default or "ssl_ca" in given or "ssl_capath" in given:
        any_name = False in names or flag(given, "disableSslHostnameVerification")
        return "VERIFY_CA" if any_name else "VERIFY_IDENTITY"
    if flag(given, "verifyServerCertificate") or flag(given, "ssl_verify_cert"):
        return "VERIFY_CA"
    return "REQUIRED" if wanted or "ssl_cert" in given or "ssl_cipher" in given else None


# ----------------------------------------------------------------------------
# Values

_FLAGS = {"true": "on", "false": "off", "yes": "on", "no": "off", "1": "on", "0": "off", "": "on"}


def flag(given: Options, name: str) -> bool | None:
    """Return a switch, or None if it is not given. Raises BadUrl."""
    value = choice(given, name, _FLAGS)
    return None if value is None else value == "on"


def choice(given: Options, name: str, meanings: Mapping[str, str]) -> str | None:
    """Return the meaning of an option's value, or None if it is not given. Raises BadUrl."""
    if name.lower() not in given:
        return None
    for value, meaning in meanings.items():
        if value.lower() == given[name.lower()].lower():
            return meaning
    raise BadUrl(f"Set the option {name} to one of: {', '.join(filter(None, meanings))}")


def _zone(text: str) -> str:
    """Write an offset such as GMT+8 as +08:00. A + that was not encoded has become a space."""
    offset = re.fullmatch(r"(?i)(?:GMT|UTC?)?([ +-])(\d\d?):?(\d\d)?", text)
    if offset is None:
        return "UTC" if text.upper() in ("UTC", "Z") else text
    return f"{'-' if offset[1] == '-' else '+'}{int(offset[2]):02}:{offset[3] or '00'}"


def _number(given: Options, name: str) -> int:
    if not re.fullmatch("[0-9]{1,9}", given[name.lower()]):
        raise BadUrl(f"Set the option {name} to a whole number")
    return int(given[name.lower()])


def port_number(text: str) -> int:
    """Parse a port. Raises BadUrl."""
    if not (re.fullmatch("[0-9]{1,5}", text) and 0 < int(text) < 2**16):
        raise BadUrl("Give each host one port between 1 and 65535")
    return int(text)
