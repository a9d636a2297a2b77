"""The bytecode cache of the program that answers requests on a server."""

from pathlib import Path
from types import CodeType

import pytest

from holdfast.core.service import boot
from holdfast.host.ledger import LEDGER


@pytest.fixture
def cache_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The cache file of the module ``example``, on a server that has been set up."""
    assert boot.LEDGER == LEDGER
    monkeypatch.setattr(boot, "CACHE_FOLDER", tmp_path / "cache")
    monkeypatch.setattr(boot, "LEDGER", tmp_path / "ledger.json")
    boot.LEDGER.touch()
    return boot.CACHE_FOLDER / "example"


def compile_example(text: str) -> CodeType:
    code = boot.compile_cached("example", f"text = {text!r}")
    assert text in code.co_consts
    return code


def test_a_module_is_compiled_once_into_a_private_folder(cache_file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    code = compile_example("first")
    assert cache_file.parent.stat().st_mode & 0o777 == 0o700
    monkeypatch.setattr(boot, "compile", lambda *_: pytest.fail("compiled again"), raising=False)
    assert compile_example("first") == code


def test_another_version_replaces_the_cached_one(cache_file: Path) -> None:
    for text in ("first", "other", "first"):
        compile_example(text)
    assert list(cache_file.parent.iterdir()) == [cache_file]


def test_a_damaged_file_is_replaced(cache_file: Path) -> None:
    compile_example("first")
    content = cache_file.read_bytes()
    for damaged_content in (b"", content[:-5], content.replace(b"first", b"wrong")):
        cache_file.write_bytes(damaged_content)
        compile_example("first")
        assert cache_file.read_bytes() != damaged_content


def test_a_full_cache_does_not_fail_the_request(cache_file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cache_file.parent.mkdir()
    cache_file.symlink_to("/dev/full")
    # Reading that device would never end.
    monkeypatch.setattr(Path, "read_bytes", lambda _path: b"")
    compile_example("first")


def test_nothing_is_written_to_a_server_that_was_not_set_up(cache_file: Path) -> None:
    boot.LEDGER.unlink()
    compile_example("first")
    assert not cache_file.parent.exists()
