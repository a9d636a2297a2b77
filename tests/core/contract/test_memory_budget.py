"""Engines are sized from their server's memory and disk."""

import json
import sys
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from holdfast.core.contract.memory_budget import CLAIMS_FILE, Claim, divide_memory
from holdfast.core.contract.parts import File
from holdfast.engines.cache.valkey.service import sizing as valkey
from holdfast.engines.cache.valkey.service.cache import Cache, CacheSettings
from holdfast.engines.cache.valkey.service.server import read_saved_maxmemory
from holdfast.engines.database.mariadb.service import sizing as galera
from holdfast.engines.database.postgres.service import sizing as postgres
from holdfast.host import memory, records
from tests.support.cluster_files import build_design

MIB, GIB = 2**20, 2**30
CLUSTER = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {hosts: [a], source: shop, command: python3 -m shop}
  database: {DATABASE}
  cache: {CACHE}
  pages: {kind: cache, engine: memcached, hosts: [c], unencrypted: true, CACHE}
"""
CLAIMS = {"app": Claim("app", 25, 0), "cache": Claim("cache", 6, 256), "database": Claim("database", 25, 256)}


def render_files(host: str, database: str = "", cache: str = "") -> dict[str, str]:
    text = CLUSTER.replace("DATABASE", database).replace("CACHE", cache)
    design = build_design(text)
    parts = (part for member in design.members_on(host) for part in design.parts[member])
    return {part.path: part.content for part in parts if isinstance(part, File)}


def read_claims(host: str, database: str = "") -> dict[str, Claim]:
    return records.parse(dict[str, Claim], render_files(host, database)[CLAIMS_FILE])


@pytest.mark.parametrize(
    ("total_mb", "shares_mb"),
    [(970, [0, 256, 256]), (3900, [896, 256, 896]), (16000, [3968, 960, 3968]), (64000, [16000, 3840, 16000])],
)
def test_shares_grow_with_the_host(total_mb: int, shares_mb: list[int]) -> None:
    assert list(divide_memory(total_mb, CLAIMS).values()) == shares_mb


def test_an_explicit_size_wins_and_the_others_get_the_rest() -> None:
    shares_mb = divide_memory(16000, CLAIMS | {"database": Claim("database", 0, 9000)})
    assert shares_mb == {"app": 1152, "cache": 256, "database": 9000}


def test_layers_of_one_kind_split_its_share() -> None:
    shares_mb = divide_memory(16000, CLAIMS | {"blog": CLAIMS["app"]})
    assert (shares_mb["app"], shares_mb["blog"], shares_mb["database"]) == (1984, 1984, 3968)


def test_a_host_has_the_claims_of_its_own_layers() -> None:
    assert read_claims("a") == CLAIMS
    assert set(read_claims("c", "engine: galera, arbitrator: c")) == {"cache", "pages"}


@pytest.mark.parametrize("database", ["parameters: {Shared_Buffers: 1GB}", "engine: galera, buffer_pool: 1gb"])
def test_a_size_in_the_file_is_a_fixed_claim(database: str) -> None:
    assert read_claims("b", database)["database"] == Claim("database", 0, 1024)


@pytest.mark.parametrize(
    ("options", "sign"),
    [
        ({"database": "parameters: {shared_buffers: 256MB}"}, "ExecStart=/usr/bin/patroni /run/"),
        ({"cache": "maxmemory: 256mb"}, "/memory pages"),
        ({"cache": "maxmemory: 256mb"}, '"claims": {\n'),
    ],
)
def test_an_engine_computes_no_size_that_the_file_sets(options: dict[str, str], sign: str) -> None:
    assert sign in "".join(render_files("c").values())
    assert sign not in "".join(render_files("c", **options).values())


def test_the_lowest_limit_counts_as_the_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    meminfo, cgroup, lab = tmp_path / "meminfo", tmp_path / "memory.max", tmp_path / "lab"
    monkeypatch.setattr(memory, "MEMINFO", meminfo)
    monkeypatch.setattr(memory, "LIMIT_FILES", {cgroup: 1, lab: MIB})
    meminfo.write_text("MemTotal:       8388608 kB\nMemFree: 5 kB\n")
    cgroup.write_text("max\n")
    assert memory.read_total_mb() == 8192
    cgroup.write_text(f"{4 * GIB}\n")
    assert memory.read_total_mb() == 4096
    lab.write_text("1024\n")
    assert memory.read_total_mb() == 1024


def test_a_host_without_claims_has_the_former_sizes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "CLAIMS_FILE", str(tmp_path / "missing"))
    assert memory.read_share_mb("database") == 256


def test_postgres_parameters_follow_the_buffers() -> None:
    assert list(postgres.memory_parameters_mb(256, 970, 200).values()) == [1024, 4, 64]
    assert list(postgres.memory_parameters_mb(4096, 16384, 200).values()) == [12288, 20, 512]
    assert postgres.memory_parameters_mb(4096, 16384, 2000)["work_mem"] == 4


@pytest.mark.parametrize(("free_gb", "size_mb"), [(0, 256), (2, 512), (7, 2048), (70, 4096), (2000, 8192)])
def test_wal_follows_the_free_space(free_gb: int, size_mb: int) -> None:
    assert postgres.wal_size_mb(0, free_gb * GIB) == postgres.wal_size_mb(free_gb * GIB, 0) == size_mb


def test_mariadb_gets_only_the_sizes_that_its_files_do_not_set() -> None:
    variables = galera.compute_variables(512, disk_mb=8000, free_mb=7000)
    assert galera.server_options(variables, {"innodb_buffer_pool_size": "1073741824"}) == [
        f"--max-binlog-total-size={800 * MIB}",
        "--innodb-temp-data-file-path=ibtmp1:12M:autoextend:max:2048M",
    ]


@pytest.mark.parametrize(("free_mb", "binlog_mb"), [(1000, 4096), (200_000, 20_000), (900_000, 65536)])
def test_the_binlog_of_a_large_disk_follows_its_free_space(free_mb: int, binlog_mb: int) -> None:
    assert galera.compute_variables(256, 10**6, free_mb)["max_binlog_total_size"] == str(binlog_mb * MIB)


def read_cache_facts(cache: str = "") -> CacheSettings:
    text = next(text for text in render_files("a", cache=cache).values() if '"sentinel_port"' in text)
    return records.load(CacheSettings, json.loads(text))


def resize_cache(monkeypatch: pytest.MonkeyPatch, peers_mb: dict[str, int], primary_mb: int = 256) -> dict[str, str]:
    """Size a cache from a host of 64 GB; return the sizes that were set. ``peers_mb``: the hosts that answer."""
    settings = {address: {valkey.TITLE_OPTION: f"host-mb={total_mb}"} for address, total_mb in peers_mb.items()}
    settings["10.5.0.1"] = {}
    rewritten = dict[str, str]()

    def ask(address: str, _port: int, _user: str, _config: str, verb: str, *arguments: str, **_: Any) -> str:
        if verb == "SET":
            settings[address][arguments[0]] = arguments[1]
        elif verb == "REWRITE":
            rewritten[address] = settings[address]["maxmemory"]
        return settings[address][arguments[0]] if verb == "GET" else "OK"

    def info(address: str) -> dict[str, str]:
        role, size_mb = ("master", primary_mb) if address == "10.5.0.2" else ("slave", 256)
        return {"role": role, "maxmemory": str(size_mb * MIB)} if address in settings else {}

    monkeypatch.setattr(memory, "read_total_mb", lambda: 64000)
    monkeypatch.setattr(valkey, "polls", lambda *_: (0 if first else sys.exit() for first in (True, False)))
    with suppress(SystemExit):
        valkey.resize(cast(Cache, SimpleNamespace(settings=read_cache_facts(), info=info, ask=ask)))
    return rewritten


def test_all_cache_servers_get_the_share_of_the_smallest_host(monkeypatch: pytest.MonkeyPatch) -> None:
    assert list(resize_cache(monkeypatch, {"10.5.0.2": 16000, "10.5.0.3": 64000}).values()) == ["960mb"] * 3


def test_a_new_cache_server_takes_the_size_of_the_primary_while_one_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    assert resize_cache(monkeypatch, {"10.5.0.2": 16000}, primary_mb=960) == {"10.5.0.1": "960mb"}


def test_setting_the_default_cache_size_changes_the_configuration() -> None:
    assert f"\nmaxmemory {288 * MIB}\n" in "".join(render_files("a", cache="maxmemory: 256mb").values())
    assert f"\nmaxmemory {256 * MIB}\n" in "".join(render_files("a").values())


def test_postgres_starts_with_the_facts_of_the_first_version(tmp_path: Path) -> None:
    postgres.write_local_config(cast(Any, SimpleNamespace(runtime_dir=str(tmp_path), patroni_file="", layer="")))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(("option", "lines"), [("", ["maxmemory 960mb"]), ("maxmemory: 2gb", [])])
def test_a_cache_server_starts_with_its_last_computed_size(tmp_path: Path, option: str, lines: list[str]) -> None:
    cache = Cache(read_cache_facts(option))
    cache.server_file = tmp_path / "valkey.conf"
    cache.server_file.write_text("include holdfast.conf\nmaxmemory 960mb\nmaxmemory-policy noeviction\n")
    assert read_saved_maxmemory(cache) == lines
