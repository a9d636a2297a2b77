"""The cache of the methods that dataclasses generates."""

from dataclasses import FrozenInstanceError, dataclass
from pathlib import Path

import pytest

from holdfast.cli import dataclass_cache


def define_and_check(cache_file: Path, default_port: int) -> None:
    with dataclass_cache.cached_dataclass_methods(cache_file):

        @dataclass(frozen=True, slots=True)
        class Server:
            name: str
            port: int = default_port

    assert Server("a") == Server("a", default_port) != Server("b")
    assert repr(Server("a")).endswith(f"Server(name='a', port={default_port})")
    with pytest.raises(FrozenInstanceError):
        Server("a").port = 1  # type: ignore[misc]


def test_a_second_run_compiles_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    define_and_check(tmp_path / "cache", 80)
    assert (tmp_path / "cache").exists()
    monkeypatch.setattr(dataclass_cache, "compile", lambda *_: pytest.fail("compiled again"), raising=False)
    # Default values are not part of the bytecode, so the cache must not bring the old one back.
    define_and_check(tmp_path / "cache", 443)


def test_a_damaged_or_unwritable_cache_is_ignored(tmp_path: Path) -> None:
    cache_file = tmp_path / "cache"
    define_and_check(cache_file, 80)
    cache_file.write_bytes(cache_file.read_bytes()[:-20])
    define_and_check(cache_file, 80)
    define_and_check(cache_file / "below a file", 80)
