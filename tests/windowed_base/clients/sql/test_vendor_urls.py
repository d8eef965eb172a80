"""The JDBC URLs of SQL Server and Oracle, judged by what SQLAlchemy would pass to the driver."""

import ssl
from contextlib import suppress

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from windowed_base.clients.sql import servers
from windowed_base.clients.sql.jdbc_properties import with_properties
from windowed_base.clients.sql.server_urls import server_url
from windowed_base.clients.urls import shown_place
from windowed_base.messages.errors import BadArgument
from windowed_base.messages.redaction import as_argument, in_message, redacted

MS = "jdbc:sqlserver://db:1433;databaseName=shop;user=etl"
ORA = "jdbc:oracle:thin:@"
ADDRESS = "(ADDRESS=(PROTOCOL={})(HOST={})(PORT={}))".format
SERVICE = "(CONNECT_DATA=(SERVICE_NAME=shop))"
SECURED = f"{ORA}(DESCRIPTION={ADDRESS('tcps', 'db', 1)}{SERVICE}(SECURITY={{}}))".format
MARK = "zq7marker"  # It stands for a password, which no message may show.
AWKWARD = st.text("ab1 ;={}@/:?&%+,()'\\é", max_size=8)


def translated(text, **properties):
    return server_url(with_properties(text, properties=properties))


def for_driver(text, **properties):
    url = translated(text, **properties)
    arguments, options = url.get_dialect()().create_connect_args(url)
    return set(arguments[0].split(";")) if arguments else options


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (MS, "Server=db,1433;Database=shop;UID=etl;Encrypt=yes;TrustServerCertificate=no"),
        (f"{MS}; ENCRYPT = False ;;", "Encrypt=no;DRIVER={ODBC Driver 18 for SQL Server}"),
        (f"{MS};trustServerCertificate=true", "Encrypt=yes;TrustServerCertificate=yes"),
        (f"{MS};encrypt=strict;trustServerCertificate=true", "TrustServerCertificate=no"),
        (f"{MS};encrypt=strict;serverCertificate=/a", "Encrypt=strict;ServerCertificate=/a"),
        (f"{MS};hostNameInCertificate=other;loginTimeout=30", "HostnameInCertificate=other"),
        (f"{MS};instanceName=one", "Server=db,1433"),
        (f"{MS};serverName=::1;port=2", "Server=::1,2"),
        (f"{MS};authentication=activedirectorypassword", "authentication=ActiveDirectoryPassword"),
        (
            r"jdbc:sqlserver://db\one;database={my shop};integratedSecurity=true",
            r"Server=db\one;Database=my shop;Trusted_Connection=Yes",
        ),
    ],
)
def test_sql_server(text, expected):
    assert set(expected.split(";")) <= for_driver(text)


def test_a_property_wins_on_sql_server():
    found = for_driver(f"{MS};encrypt=false", Encrypt=True, userName="me", batchsize=5)
    assert {"Encrypt=yes", "UID=me"} <= found


@pytest.mark.parametrize(
    ("place", "expected"),
    [
        ("//db:1522/shop", ADDRESS("tcp", "db", 1522) + SERVICE),
        ("[::1]/shop", ADDRESS("tcp", "::1", 1521) + SERVICE),
        ("TCPS://a,b:2/shop", ADDRESS("tcps", "a", 2) + ADDRESS("tcps", "b", 2) + SERVICE),
        ("db:1522:XE", ADDRESS("tcp", "db", 1522) + "(CONNECT_DATA=(SID=XE))"),
        ("(DESCRIPTION=\n (address = (host = db) ) )", "\n (address = (host = db) ) "),
    ],
)
def test_oracle(place, expected):
    assert for_driver(ORA + place, user="u") == {"user": "u", "dsn": f"(DESCRIPTION={expected})"}


@pytest.mark.parametrize(
    ("text", "properties"),
    [
        (f'{ORA}tcps://db:1/shop?wallet_location=/w&ssl_server_cert_dn="CN=a,O=b&c"', {}),
        (
            f"{ORA}tcps://db:1/shop",
            {
                "oracle.net.wallet_location": "(SOURCE=(METHOD=FILE)(METHOD_DATA=(DIRECTORY=/w)))",
                "oracle.net.ssl_server_cert_dn": "CN=a,O=b&c",
            },
        ),
    ],
)
def test_only_a_wallets_certificates_are_trusted(text, properties):
    url = translated(text, user="etl", **properties)
    assert (url.query["wallet_location"], url.query["ssl_server_cert_dn"]) == ("/w", "CN=a,O=b&c")
    context = servers._defaults(url)["ssl_context"]
    assert (context.verify_mode, context.get_ca_certs()) == (ssl.CERT_REQUIRED, [])
    assert servers._describe(url) == "oracle://db:1/shop"


def test_the_security_of_one_description_is_no_default_for_others():
    text = SECURED('(MY_WALLET_DIRECTORY="/w")(SSL_SERVER_DN_MATCH=no)')
    query = translated(text, user="etl").query
    assert query == {"dsn": text.removeprefix(ORA), "trust_wallet_only": "true"}


@pytest.mark.parametrize(
    ("text", "properties", "reason"),
    [
        (f"{MS};encrpyt=true", {}, "encrpyt is not supported"),
        (MS, {"columnEncryptionSetting": "Enabled"}, "columnEncryptionSetting is not"),
        (f"{MS};password=a;{MARK}=b", {}, "number 4 of the URL"),
        (f"{MS};trustServerCertificate=", {}, "one of: true, false"),
        (f"{MS};encrypt=ture", {}, "one of: true"),
        (f"{MS};encrypt=true;encrypt=false", {}, "two values"),
        (f"{MS};trustStore=a.jks", {}, "those of the system"),
        (f"{MS};serverCertificate=a.pem", {}, "encrypt=strict"),
        (f"{MS};sslProtocol=TLSv1.3", {}, "version of TLS"),
        (f"{MS};integratedSecurity=true", {}, "kinit"),
        (MS, {"database": "a?b"}, "pass an engine"),
        ("jdbc:sqlserver://db;database=shop", {}, "no user"),
        ("jdbc:sqlserver://db;user=etl", {}, "a database"),
        (f"{ORA}db/shop", {"oracle.net.encryption_client": "REQUIRED"}, "native encryption"),
        (f"{ORA}db/shop", {"javax.net.ssl.trustStore": "a.jks"}, "ewallet.pem"),
        (f"{ORA}db/shop?colour=red", {}, "colour is not supported"),
        (f"{ORA}db/shop?wallet_password=a&{MARK}", {}, "number 2 of the URL"),
        (f"{ORA}shop_high?TNS_ADMIN=/w", {}, "For a name in tnsnames.ora, use its descriptor"),
        (f"{ORA}db", {}, "@//HOST:PORT/SERVICE, @tcps://HOST/SERVICE, @HOST:PORT:SID"),
        (f"{ORA}(DESCRIPTION=(ADDRESS=(SECURITY=(A=b))))", {}, "SECURITY at this place"),
        (SECURED("(ENCRYPTION_CLIENT=required)"), {}, "native encryption"),
        (SECURED("(SSL_SERVER_DN_MATCH=1)"), {}, "one of: true"),
        (SECURED("(SSL_SERVER_DN_MATCH=no)"), {"ssl_server_dn_match": True}, "two values"),
    ],
)
def test_what_would_be_lost_is_refused(text, properties, reason):
    with pytest.raises(BadArgument, match=reason) as refused:
        translated(text, **properties)
    assert MARK not in str(refused.value)


@seed(1)
@given(AWKWARD)
def test_a_quoted_password_arrives_whole_and_is_never_shown(middle):
    password = MARK + middle + MARK
    for text in (
        f"{MS};password={{{password.replace('}', '}}')}}};encrypt=true",
        f'jdbc:oracle:thin:etl/"{password}"@db:1:XE',
    ):
        assert translated(text).password == password
        for hide in (redacted, in_message, as_argument, shown_place):
            assert MARK not in hide(f"Cannot open {text} now")


@seed(1)
@given(AWKWARD, st.sampled_from([f"{MS};password={{}}", "jdbc:oracle:thin:etl/{}@db/shop"]))
def test_an_unquoted_password_arrives_whole_or_is_refused_unseen(middle, form):
    password = MARK + middle + MARK
    try:
        shown = translated(form.format(password)).password.replace(password, "")
    except BadArgument as error:
        shown = str(error)
    assert MARK not in shown


@seed(1)
@given(st.sampled_from([MS, SECURED("(SSL_SERVER_DN_MATCH=on)")]), st.integers(12, 140), AWKWARD)
def test_a_damaged_url_raises_only_our_error(text, at, damage):
    with suppress(BadArgument):
        translated(text[:at] + damage + text[at + 1 :], user="etl")
