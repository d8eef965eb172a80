"""Settings of hosted servers and clusters."""

from jdbc_sink import upsert


def test_a_server_may_demand_primary_keys_and_limit_queries(shop):
    [(setting, _)] = shop.ask(
        "SHOW VARIABLES WHERE variable_name IN"
        " ('innodb_force_primary_key', 'sql_require_primary_key')"
    )
    shop.set_global(setting, 1)
    shop.set_global("sql_select_limit", 2)
    shop.open(mode=upsert(["k"]))
    shop.hold(k=[1, 1], a=[2, 2], b=[3, 3])
    assert shop.rows() == [(1, 2, 3)]
