"""The pure parts of following an old server. tests/lab/test_mariadb_following.py has the tests with real servers."""

from dataclasses import replace

import pytest

from holdfast.core.contract.hooks.live_import import tunnel_port
from holdfast.core.design.design import make_design
from holdfast.core.design.render import render_design
from holdfast.engines.database.mariadb.dump_rules import translate_definition
from holdfast.engines.database.mariadb.service.import_state import ImportState
from holdfast.engines.database.mariadb.service.source_replica import find_resume_gtids
from tests.support.cluster_files import build_design, cluster_file
from tests.support.layouts import LIVE_IMPORT


@pytest.mark.parametrize(
    ("logged_gtids", "expected"),
    [
        ("0-7-900,1-1-50,2-1-3", "0-7-40,500-7-2"),
        ("0-7-41,1-1-50", "0-7-41,500-7-2"),
        ("0-7-900,1-1-50,600-7-1", "0-7-40,500-7-2,600-7-1"),
    ],
    ids=["only an earlier copy has logged", "this copy has logged", "a new domain"],
)
def test_a_member_resumes_after_the_last_transaction_of_this_copy(logged_gtids: str, expected: str) -> None:
    state = ImportState(gtids="0-7-40,500-7-2", stale_gtids="0-7-900,1-1-20")
    assert find_resume_gtids(state, logged_gtids, cluster_domain=1) == expected


def test_the_invisible_key_comes_after_the_old_columns() -> None:
    text = translate_definition(b"CREATE TABLE `log` (\n  `line` text\n) ENGINE=InnoDB")
    assert text.index(b"`line`") < text.index(b"`holdfast_row`") < text.index(b"\n) ENGINE")


def test_a_stored_object_gets_the_new_definer() -> None:
    text = translate_definition(b"CREATE DEFINER=`root`@`localhost` PROCEDURE `p`() SELECT 1", "'app'@'%'")
    assert text == b"CREATE DEFINER='app'@'%' PROCEDURE `p`() SELECT 1"


def test_the_firewall_lets_the_server_reach_the_tunnel() -> None:
    layers = "app: {source: shop, command: run, closed_until_import: true}, database: {engine: galera}"
    spec = replace(build_design(cluster_file(layers)).spec, live_imports={"app": replace(LIVE_IMPORT, folders={})})
    rules = render_design(make_design(spec))["a/etc/holdfast/outgoing.nft"]
    rules_by_user = {chain.split()[0]: chain for chain in rules.split("chain of-")[1:]}
    rule = f"ip daddr 127.0.0.1 tcp dport {tunnel_port('app')} accept"
    assert [user for user, chain in rules_by_user.items() if rule in chain] == ["mysql"]
