"""The keys that a restore removes are saved from a real Valkey, and loaded back."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.contract.programs import CURRENT_VERSION, program_sources
from holdfast.engines.cache.valkey.names import DEFAULT_NAMES as NAMES
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_design
from tests.support.rig import Rig, make_values, running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

TEXT = "name: shop\nhosts: {a: 10.5.0.1}\nlayers: {cache: {maxmemory: 8mb, eviction: noeviction}}\n"
USERS = "user default on nopass ~* &* +@all\nuser operator on nopass ~* &* +@all\n"
KEPT = f"{NAMES.state}.kept"


def ask(rig: Rig, *commands: str) -> list[str]:
    stdin = "".join(f"{command}\n" for command in commands)
    return rig.run("valkey-cli", "-s", "/server/socket", stdin=stdin, check=False).stdout.splitlines()


def kept(rig: Rig, verb: str, name: str) -> str:
    return rig.run(*NAMES.program("kept"), verb, name).stdout.strip()


@pytest.fixture
def rig(tmp_path: Path) -> Iterator[Rig]:
    design, root = build_design(TEXT), authority.new_authority("shop", authority.now())
    own = authority.issue_certificate(root, Certificate("a", "a", addresses=("10.5.0.1",)), authority.now())
    with running_rig(tmp_path / "rig", design, ("python3", "valkey-server", "valkey-tools")) as made:
        made.install(design, Member("valkey", "a"), make_values(design, root, own))
        for name, source in program_sources().items():
            path = Path(f"{made.root}{CURRENT_VERSION}/{name}")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(source)
        made.write("/etc/users.acl", USERS)
        settings = ("dir /server", "unixsocket /server/socket", "aclfile /etc/users.acl", "enable-debug-command yes")
        made.write("/server/valkey.conf", "\n".join(("include /etc/valkey/holdfast.conf", *settings)))
        made.start("server", "valkey-server", "/server/valkey.conf")
        assert holds_within(lambda: ask(made, "PING") == ["PONG"], 60, 0.2)
        yield made


def test_a_full_cache_comes_back_whole_even_after_a_resumed_restore(rig: Rig) -> None:
    ask(rig, r'SET "\xff\r\n" "\x00\xfe"', "SET login me EX 3600", "XADD events * a b", "XGROUP CREATE events all 0")
    ask(rig, "SELECT 3", "RPUSH jobs one two", "ZADD later 1 three")
    kept(rig, "save", "first")
    assert any("OOM" in reply for reply in ask(rig, *(f"SET page:{number} {'x' * 2000}" for number in range(6000))))
    state = ("DEBUG DIGEST", "PEXPIRETIME login", "CONFIG GET maxmemory")
    before = ask(rig, *state)
    for _ in range(2):
        kept(rig, "save", "first")
        kept(rig, "seal", "first")
        ask(rig, "FLUSHALL")
    assert (kept(rig, "has", "first"), kept(rig, "has", "other")) == ("yes", "no")
    kept(rig, "load", "first")
    assert ask(rig, *state) == before
    assert rig.run("stat", "--format=%U %a", KEPT).stdout == "root 700\n"


def test_a_failed_save_says_so_and_leaves_no_copy(rig: Rig) -> None:
    ask(rig, "SET login me", "ACL SETUSER operator -dump")
    assert "no permissions" in rig.run(*NAMES.program("kept"), "seal", "first", check=False).stderr
    assert rig.run("ls", "-A", KEPT).stdout == ""
