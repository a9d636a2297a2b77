"""Who gets the processor first."""

import re

import pytest

from holdfast.core.contract.parts import Effect, File
from tests.support.cluster_files import build_design, cluster_file

APP = "app: {source: web, command: x, workers: {mail: {command: y}}, files: [uploads], database: database}"
STORES = "files: {}, database: {}, news: {kind: database}, cache: {}"
POSTGRES = f"edge: {{vip: 10.5.0.100}}, {APP}, {STORES}, metrics: {{}}"
GALERA = "edge: {}, app: {source: web, php: .}, database: {engine: galera}"


def drop_ins(layers: str) -> dict[str, File]:
    parts = (
        part for member, own in build_design(cluster_file(layers)).parts.items() if member.host == "a" for part in own
    )
    files = (part for part in parts if isinstance(part, File) and part.path.endswith(".d/cpu.conf"))
    return {file.path.split("/")[-2].removesuffix(".d").removesuffix(".service"): file for file in files}


def weight(file: File) -> int:
    return int(re.findall(r"CPUWeight=(\d+)", file.content)[0])


@pytest.mark.parametrize(
    ("layers", "foremost"),
    [
        (POSTGRES, "nginx haproxy tlsproxy keepalived etcd holdfast-watch patroni system-patroni.slice"),
        (POSTGRES, "valkey-server valkey-sentinel glusterd holdfast-files"),
        (GALERA, "mariadb galera-status"),
    ],
    ids=["postgres", "cache and files", "galera"],
)
def test_what_applications_depend_on_goes_first(layers: str, foremost: str) -> None:
    files = drop_ins(layers)
    assert [name for name in foremost.split() if weight(files[name]) < 1000] == []
    assert not files.keys() & {"app", "app-worker-mail"}


def test_an_election_goes_before_a_database() -> None:
    files = drop_ins(POSTGRES)
    assert weight(files["holdfast-watch"]) > weight(files["etcd"]) > weight(files["patroni"])


def test_background_work_stays_behind_applications() -> None:
    files = drop_ins(POSTGRES)
    for name in ("prometheus-requests", "postgres-upkeep", "nginx-logrotate", "holdfast-patch@"):
        assert 1 <= weight(files[name]) < 100, name
    assert "Slice=system.slice" in files["holdfast-patch@"].content
    assert not files.keys() & {"pgbackrest-server", "holdfast-files-scrub"}, "they have weights of their own"


def test_a_weight_restarts_nothing() -> None:
    assert {(file.unit, file.effect) for file in drop_ins(POSTGRES).values()} == {("", Effect.NONE)}
