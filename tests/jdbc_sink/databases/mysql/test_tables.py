"""Keys, collations, storage engines and the other features of existing tables."""

import pytest

from jdbc_sink import accumulate, append, upsert
from jdbc_sink.errors import AmbiguousKey, BadValue, LedgerUnsuitable, TargetUnsuitable
from windowed_base.messages.errors import NotHeld

COUNT = accumulate(["k"], add=["n"])
LAX_KEY = "(k VARCHAR(9) COLLATE utf8mb4_general_ci PRIMARY KEY, n BIGINT)"


@pytest.mark.parametrize("scheme", ["mysql", "mariadb"])
def test_a_new_table_keeps_similar_keys_apart(shop, scheme):
    shop.set_global("default_storage_engine", "MyISAM")
    shop.ask("ALTER DATABASE DEFAULT CHARSET latin1")
    shop.open(database=shop.url.replace("mysql", scheme, 1), mode=upsert(["k"], order_by="n"))
    keys = ["", " ", "A", "a", "a\0", "a ", "á", "😀" * 767 + "😀", "😀" * 767 + "😁"]
    shop.hold(k=keys * 2, n=range(18))
    assert sorted(shop.rows()) == list(zip(keys, range(9, 18), strict=True))
    tables = {(table[1], table[14]) for table in shop.ask("SHOW TABLE STATUS")}
    assert tables in ({("InnoDB", "utf8mb4_nopad_bin")}, {("InnoDB", "utf8mb4_0900_bin")})
    with pytest.raises(BadValue, match=r"VARCHAR\(768\) is too short"):
        shop.hold(k=["a" * 769], n=[1])


def test_a_key_may_have_several_texts(shop, mariadb):
    if mariadb.is_mysql:
        shop.set_global("sql_require_primary_key", 1)  # which applies to temporary tables too
    shop.open(mode=upsert(list("abcdef")))
    shop.hold(**{name: ["x"] * 2 for name in "abcd"}, e=[b"\xff"] * 2, f=[1] * 2)
    assert shop.rows() == [(*"xxxx", b"\xff", 1)]


@pytest.mark.parametrize(
    "mode", [upsert(["k"], order_by="n"), accumulate(["k"], last=["text", "list"], order_by="n")]
)
def test_large_values_survive_the_choice_of_the_newest_row(shop, mode):
    old, new = "a" * 400_000, "a" * 400_000 + "b"
    shop.open(mode=mode)
    for _ in ("inserted", "updated"):
        shop.hold(k=[1, 1], n=[2, 1], text=[new, old], list=[[new], [old]])
        assert shop.rows("length(text), length(list)") == [(400_001, 400_005)]


def test_long_texts_that_differ_at_the_end_are_ambiguous(shop):
    shop.open(mode=upsert(["k"]))
    with pytest.raises(AmbiguousKey):
        shop.hold(k=[1, 1], v=["a" * 70_000, "a" * 70_000 + " "])


@pytest.mark.parametrize(("mode", "twin"), [(COUNT, "A"), (COUNT, "a "), (upsert(["k"]), "á")])
def test_a_lax_collation_works_until_two_keys_collide(shop, mode, twin):
    shop.open(LAX_KEY, mode=mode)
    shop.hold(k=["a"], n=[0])
    shop.hold(k=["a"], n=[2])
    with pytest.raises(NotHeld, match=f"The key '{twin}' collides with the stored key 'a'.*_bin"):
        shop.hold(k=["b", twin], n=[5, 5])
    assert shop.rows() == [("a", 2)]


@pytest.mark.parametrize("mode", [COUNT, append()], ids=["accumulate", "append"])
def test_the_later_of_two_colliding_keys_is_a_dead_letter(shop, mode):
    shop.open(LAX_KEY, mode=mode, dead_letters="dead")
    shop.hold(k=["a", "A", "b"], n=[1, 2, 3])
    assert shop.rows() == [("a", 1), ("b", 3)]
    assert shop.ask("SELECT `row` FROM dead") == [('{"k":"A","n":2}',)]


def test_another_unique_index_does_not_choose_the_row_to_update(shop):
    shop.open("(k INT UNIQUE, mail CHAR(1) UNIQUE, n INT)", mode=upsert(["k"]))
    shop.hold(k=[1], mail=["x"], n=[1])
    with pytest.raises(NotHeld, match="key '2' collides with the stored key '1'"):
        shop.hold(k=[2], mail=["x"], n=[2])
    assert shop.rows() == [(1, "x", 1)]


def test_assignments_do_not_depend_on_their_order(shop):
    shop.open(mode=upsert(["k"], order_by="n"))
    shop.hold(k=range(4), a=["old"] * 4, n=[1, 1, None, 1], z=["old"] * 4)
    shop.hold(k=range(4), a=["new"] * 4, n=[2, 0, 0, None], z=["new"] * 4)
    assert shop.rows("k, concat(a, n, z)") == list(
        enumerate(["new2new", "old1old", "new0new", "old1old"])
    )


def test_texts_are_ordered_by_their_utf8_bytes(shop):
    mode = accumulate(["k"], min=["low"], max=["high"])
    shop.open("(k INT PRIMARY KEY, low TEXT, high TEXT) CHARSET latin1", mode=mode)
    shop.hold(k=[1], low=["a"], high=["é"])
    shop.hold(k=[1], low=["B"], high=["€"])
    assert shop.rows() == [(1, "B", "€")]


@pytest.mark.parametrize("engine", ["MyISAM", "MEMORY", "Aria"])
def test_an_engine_without_transactions_is_refused(shop, engine, mariadb):
    engine = "CSV" if engine == "Aria" and mariadb.is_mysql else engine
    shop.open(f"(k INT NOT NULL) ENGINE={engine}")
    with pytest.raises(TargetUnsuitable, match=f"{engine} cannot roll back.*ENGINE=InnoDB"):
        shop.hold(k=[1])
    assert shop.is_untouched()


def test_a_ledger_without_transactions_is_refused(shop):
    shop.open()
    shop.ask("ALTER TABLE window_ledger DROP PRIMARY KEY, ENGINE=MyISAM")
    with pytest.raises(LedgerUnsuitable, match="MyISAM"):
        shop.open()


@pytest.mark.parametrize("mode", [append(), COUNT], ids=["append", "accumulate"])
def test_the_server_fills_its_own_columns_and_runs_triggers(shop, each_loader, mode):
    own = "id SERIAL, twice INT AS (2 * n) STORED, d CHAR(1) NOT NULL DEFAULT ''"
    shop.open(f"(k INT UNIQUE, n INT, {own})", mode=mode, dead_letters="dead")
    shop.ask("CREATE TABLE audit (k INT)")
    shop.ask(
        "CREATE TRIGGER audited AFTER INSERT ON t FOR EACH ROW IF NEW.n < 0 THEN SIGNAL SQLSTATE"
        " '45000'; ELSE INSERT INTO audit VALUES (NEW.k); END IF"
    )
    shop.hold(k=[7, 8], n=[4, -1])
    assert shop.rows("k, n, id > 0, twice, d") == [(7, 4, 1, 8, "")]
    assert shop.ask("SELECT * FROM audit") == [(7,)]
    with pytest.raises(TargetUnsuitable, match="twice is generated"):
        shop.hold(k=[9], n=[1], twice=[2])


def test_zero_is_not_replaced_by_a_generated_number(shop):
    shop.open("(id SERIAL)")
    shop.hold(id=[0])
    assert shop.rows() == [(0,)]


@pytest.mark.parametrize(
    "definition",
    [
        "(k INT) PARTITION BY RANGE (k) (PARTITION low VALUES LESS THAN (2))",
        "(k INT, FOREIGN KEY (k) REFERENCES parent (k))",
    ],
)
def test_a_row_without_partition_or_parent_is_not_skipped(shop, each_loader, definition):
    shop.ask("CREATE TABLE parent (k INT PRIMARY KEY) SELECT 1 AS k")
    shop.open(definition, dead_letters="dead")
    shop.hold(k=[1, 2])
    assert (shop.rows(), shop.ask("SELECT `row` FROM dead")) == ([(1,)], [('{"k":2}',)])


def test_a_table_in_another_database(shop, mariadb):
    other = mariadb.create_database()
    shop.cleanup.callback(mariadb.drop_database, other)
    name = f"{other.rpartition('/')[2]}.t"
    shop.open("(unrelated INT NOT NULL)", table=name, mode=COUNT)
    shop.hold(k=["a"], n=[1])
    shop.hold(k=["a"], n=[2])
    assert shop.ask(f"SELECT * FROM {name}") == [("a", 3)]


def test_a_name_that_is_too_long_is_refused(shop):
    shop.open()
    with pytest.raises(TargetUnsuitable, match="x" * 65):
        shop.hold(**{"x" * 65: [1]})
