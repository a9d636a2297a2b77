"""Flagged backups and wrong clocks: which backup a restore takes, and which ones expire."""

from dataclasses import replace

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.engines.backup.pgbackrest.service.backups import choose_backup_kind
from holdfast.engines.backup.schedule import DAY_S, HOUR_S, is_due, retention_start
from holdfast.engines.database.mariadb.service.catalog import choose_seed_backup
from holdfast.host.restore_tests import FAILED_TEST
from tests.support.backups import KEEP_S, NOW, full, gone, log, made
from tests.support.file_backups import design, settings

APART = """\
name: blog
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  shop: {kind: app, domains: [shop.example.org], hosts: [a], source: app, command: app, files: [uploads]}
  wiki: {kind: app, domains: [wiki.example.org], hosts: [a, b], source: app, command: app, files: [uploads]}
  backup: {to: [{hosts: [c]}]}
"""


def test_a_web_host_can_sign_only_for_its_own_applications() -> None:
    cluster = design(APART)
    for host, expected in {"b": ["wiki"], "c": ["shop", "wiki"]}.items():
        paths = (part.path for part in cluster.parts[Member("restic", host)] if isinstance(part, File))
        assert [path.rpartition("/")[2] for path in paths if "/signing/" in path] == expected
    applications = settings(cluster, "a")["applications"]
    assert (applications["shop"]["has_outsiders"], applications["wiki"]["has_outsiders"]) == (True, False)


def test_mariadb_avoids_a_flagged_backup_unless_that_loses_commits() -> None:
    clean, flagged = full(100, 5), replace(full(200, 9), fault=FAILED_TEST)
    assert choose_seed_backup((clean, flagged, log(5, 20, 400)), {}) == clean
    assert choose_seed_backup((clean, flagged, log(7, 20, 400)), {}) == flagged


@pytest.mark.parametrize(("jump_days", "kept"), [(0, 7), (5, 6), (365, 6)])
def test_a_clock_that_jumps_ahead_costs_one_day_of_retention(jump_days: int, kept: int) -> None:
    daily, now = [NOW - day * DAY_S for day in range(30)], NOW + jump_days * DAY_S
    start = retention_start([*daily, now], now, KEEP_S)
    assert sum(at > start for at in daily) == kept


def test_a_backup_from_the_future_replaces_none_and_postpones_none() -> None:
    future = NOW + 99 * DAY_S
    assert gone([made("real", 1), made("future", NOW - future)], []) == []
    assert choose_seed_backup((full(future, 5), full(NOW, 9)), {}) == full(NOW, 9)
    assert is_due(NOW, future, HOUR_S)
    assert choose_backup_kind([{"type": "full", "timestamp": {"start": future}}], NOW, "02:30")
