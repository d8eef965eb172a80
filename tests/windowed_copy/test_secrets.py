"""No secret of -s or -t is printed or stored, and a value can come from the environment."""

import shlex
from pathlib import Path
from uuid import NAMESPACE_OID, uuid5

import pytest
import sqlalchemy

from tests.windowed_copy.gear import FIRST, LITE, ORDERS, put, rows
from windowed_addons.copies.declarations import Call, CommandLine
from windowed_base.messages.errors import BadArgument
from windowed_base.messages.redaction import in_message, redacted
from windowed_base.messages.words import Fix
from windowed_copy.corrections import apply_fix, rename_option
from windowed_copy.job_file import JobFile
from windowed_copy.stops.shell import Shell

# Every worker must make the same one, because it is part of the tests' names.
SECRET = uuid5(NAMESPACE_OID, __name__).hex
WORD = "password"
TYPOS = sorted(
    {WORD[:at] + WORD[at + 1 :] for at in range(8)}
    | {WORD[:at] + "x" + WORD[at + 1 :] for at in range(8)}
    | {WORD[:at] + "x" + WORD[at:] for at in range(8)}
    | {WORD[:at] + WORD[at + 1] + WORD[at] + WORD[at + 2 :] for at in range(7)}
)
HEADERS = ["header.Authorization", "authorization", "Proxy-Authorization", "header.X-Api-Key"]
NAMES = [*TYPOS, *HEADERS, "pass", "pswd", "sasl_plain_pasword", "credential", "s3.sse.key"]


def pairs_with(name):
    """Return each way to give a secret under a name."""
    pairs = [f"catalog.{name}={SECRET}", f"catalog={ {name: f'Bearer {SECRET}'} }"]
    return [*pairs, f"{name}={SECRET}"] if name.isidentifier() and name != "pass" else pairs


def job_text(line):
    sink = Call("jdbc_sink.JdbcSink", (LITE,), line.target_options)
    job = JobFile("copy", {}, {"target": sink}, "log", Call("windowed.Protection"), Path("job.py"))
    return f"{job.text} {job.masked_secrets}"


def offered_command(line):
    return Shell("windowed", {}).spell_command(line).text


def refused_argument(line):
    return str(BadArgument(argument="options", value=line.target_options, allowed="Pass others"))


def value_of_error(line):
    return str(in_message(line.target_options))


@pytest.mark.parametrize("place", [job_text, offered_command, refused_argument, value_of_error])
def test_a_typed_secret_is_hidden_in_every_place(place):
    for pair in (pair for name in NAMES for pair in pairs_with(name)):
        assert SECRET not in place(CommandLine("a", "b", target_option=(pair,))), pair


@pytest.mark.parametrize("hide", [redacted, in_message])
def test_a_secret_is_hidden_in_the_text_of_a_library(hide):
    texts = [f"cannot reach postgresql://db/shop?{typo}={SECRET}" for typo in TYPOS]
    texts += [f"sent Authorization: {scheme} {SECRET}" for scheme in ("Bearer", "Basic")]
    texts += [f"sent { {'Authorization': value} }" for value in (SECRET, SECRET.encode())]
    for text in texts:
        assert SECRET not in hide(text), text


@pytest.mark.parametrize("column", ["authorization", "pass", "passport", "order_key"])
def test_a_column_is_no_secret(column):
    pairs = (f"types.{column}=string", f"rename.{column}=other", f"query=select 1 where {column}>1")
    line = CommandLine("a", "b", target_option=pairs)
    assert "environ" not in job_text(line)
    assert "$" not in offered_command(line)


@pytest.mark.parametrize("flag", ["-s", "-t"])
@pytest.mark.parametrize(
    "pair",
    [
        f"pasword={SECRET}",
        f"password:{SECRET}",
        f"password:env:{SECRET}!",
        f"storage_options.header.Authorization=Bearer {SECRET}",
        "pasword:env:SHOP",
    ],
)
def test_a_stop_prints_and_stores_no_secret(copy, monkeypatch, flag, pair):
    monkeypatch.setenv("SHOP", SECRET)
    for line in (ORDERS, f"missing/ {LITE}"):
        copy(f"{line} {flag} {shlex.quote(pair)}", 1)
        assert SECRET not in copy.said + stored_text()


def stored_text():
    return str([path.read_bytes() for path in Path().rglob("*") if path.is_file()])


@pytest.mark.parametrize("path", ["password", "user", "catalog.header.X-Login", "options.a:b"])
@pytest.mark.parametrize("value", [SECRET, "007", "None", "{'a': 1}", "a=b:env:C", ""])
def test_a_variable_is_read_as_text_and_only_its_name_is_kept(monkeypatch, path, value):
    monkeypatch.setenv("shop_1", value)
    line = CommandLine("a", "b", target_option=(f"{path}:env:shop_1",))
    name, _, entry = path.partition(".")
    assert line.target_options == {name: {entry: value} if entry else value}
    assert 'os.environ["shop_1"]' in job_text(line)
    assert offered_command(line) == f"windowed copy a b -t {path}:env:shop_1"
    assert line.without(name).target_option == ()
    assert rename_option(line, name, "x").target_option[0].startswith("x")
    assert apply_fix(line, Fix("fix", target={path: "y"})).target_option == (f"{path}=y",)


@pytest.mark.parametrize("value", ["env:HOME", "$HOME", "x:env:HOME"])
def test_what_follows_an_equals_sign_is_never_a_variable(value):
    assert CommandLine(target_option=(f"password={value}",)).target_options == {"password": value}


def test_each_command_reads_the_variable_again(copy, postgresql_url, monkeypatch):
    url = sqlalchemy.make_url(postgresql_url)
    line = f"landing/ {url._replace(password=None)} --table orders -t password:env:SHOP_PASSWORD"
    remedy = "export SHOP_PASSWORD="
    assert remedy in copy(line, 1)
    monkeypatch.setenv("SHOP_PASSWORD", url.password)
    copy.paste()
    assert url.password not in copy.said + stored_text()
    copy(f"{line} --print")
    assert "export" not in copy.said

    put("landing/b.csv", "id,item\n3,pad\n")
    [job] = map(str, Path(".windowed").glob("*/job.py"))
    monkeypatch.delenv("SHOP_PASSWORD")
    for verb in ("run", "show", "verify", "check"):
        assert copy.attempt(f"{verb} {job}")[0]
        assert remedy in " ".join(copy.said.split())
    monkeypatch.setenv("SHOP_PASSWORD", SECRET)
    copy(job, 1, verb="run")
    assert SECRET not in copy.said + stored_text()
    monkeypatch.setenv("SHOP_PASSWORD", url.password)
    copy(job, verb="run")
    assert rows(url=postgresql_url) == [*FIRST, (3, "pad")]


def test_a_dollar_before_the_variable_prints_no_secret(copy, monkeypatch):
    secret = f"x{SECRET}"  # It could be the name of a variable.
    monkeypatch.setenv("SHOP_PASSWORD", secret)
    copy(f"{ORDERS} -t password:env:{secret}", 1)
    assert "-t password:env:SHOP_PASSWORD" in copy.said
    assert SECRET not in copy.said + stored_text()


def test_the_offer_that_names_the_variable_loads_the_rows(copy, monkeypatch):
    monkeypatch.setenv("LEDGER", "our_ledger")
    copy(f"{ORDERS} -t ledger_table:env:our_ledger", 1)
    copy.paste()
    assert rows() == FIRST
    assert rows("our_ledger", columns="pipeline, sink")


def test_the_offer_without_an_unknown_option_keeps_the_flag_of_that_name(copy):
    copy(f"{ORDERS} --log elsewhere -t log=other", 1)
    copy.paste()
    assert rows() == FIRST
    assert Path("elsewhere/windows").is_dir()
