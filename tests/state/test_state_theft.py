"""Root on one server has no recovery key, but can rename, swap and replay what it keeps. `join` gives it nothing."""

import base64
import json
import os
from hashlib import sha256
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.core import opening
from holdfast.ssh.connection import Address, Wire, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state.releases import Releases, pack_to_bytes
from tests.support.cli import Desk, Settled, a_shop, released
from tests.support.fake_machine import Data
from tests.support.state import ELSEWHERE, KEY, another, recovery_key

pytestmark = pytest.mark.slow


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    """A cluster with two releases, and an operator who has the recovery key at hand."""
    (tmp_path / "ann").mkdir()
    a_shop(tmp_path / "ann")
    desk = released(Desk(tmp_path / "ann", monkeypatch, capsys), "first", "second")
    monkeypatch.setenv(KEY, recovery_key(desk))
    return desk


def plain_key() -> str:
    return os.environ[KEY].replace("-", "")


def suffix() -> str:
    return "." + sha256(f"holdfast names {plain_key()}".encode()).hexdigest()[:8]


def unbound(data: bytes) -> str:
    """Seal as Holdfast 0.1.0 did: without a name."""
    nonce, cipher = os.urandom(12), AESGCM(sha256(f"holdfast state {plain_key()}".encode()).digest())
    return base64.b64encode(nonce + cipher.encrypt(nonce, data, None)).decode()


def unbound_state(desk: Desk) -> dict[str, str]:
    folder = desk.folder / ".holdfast"
    current = pack_to_bytes((name, folder / name, 0o600) for name in ("vault.json", "state.json", "release"))
    return {"current": unbound(current)} | {name + suffix(): unbound(data) for name, data in archives(desk).items()}


def archives(desk: Desk) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in desk.folder.glob(".holdfast/releases/*")}


def vault(desk: Desk) -> str:
    return (desk.folder / ".holdfast/vault.json").read_text()


def stolen(desk: Desk, alone: bool = False) -> Settled:
    """Return a server that claims the newest state; ``alone``: it has silenced the others."""
    desk.machines["a"].ledger["state"] = desk.machines["a"].ledger["state"] | {"number": 1000}
    desk.down.update("bc" if alone else "")
    return desk.machines["a"]


def joined(desk: Desk) -> tuple[Desk, str]:
    bob = another(desk)
    code, _, said = bob.holdfast("join")
    assert code == Exit.OK, said
    return bob, said


def test_the_vault_is_not_delivered_as_a_release(desk: Desk) -> None:
    thief = stolen(desk)
    thief.kept = dict.fromkeys(thief.kept, thief.kept["current"])
    bob, said = joined(desk)
    # The thief puts its ledger back, and has lost the live release.
    thief.ledger["state"], thief.live = desk.machines["b"].ledger["state"], "elsewhere"
    delivered: list[bytes] = []

    def state_of(part: Data) -> Data:
        return {"state": "absent"} if part["kind"] == "archive" and not delivered else Settled._state(thief, part)

    def unpack(request: Data) -> list[Data]:
        delivered.append(thief.heard)
        return Settled._unpack(thief, request)

    bob.monkeypatch.setattr(thief, "_state", state_of)
    bob.monkeypatch.setattr(thief, "_unpack", unpack)
    assert bob.holdfast("apply", "-y")[0] == Exit.OK
    assert delivered == [archives(desk)[f"{desk.line()[-1]}.tar.gz"]]
    assert "a claims a newer state than it has" in said


def test_the_vault_is_no_release_when_no_other_server_answers(desk: Desk) -> None:
    thief = stolen(desk, alone=True)
    thief.kept = dict.fromkeys(thief.kept, thief.kept["current"])
    bob, said = joined(desk)
    assert (archives(bob), said.count("was left out")) == ({}, 2)


@pytest.mark.parametrize("what", ["current", "a release"])
def test_a_name_from_a_server_is_no_path(desk: Desk, what: str) -> None:
    thief = stolen(desk, alone=True)
    data = next(data for name, data in thief.kept.items() if (name == "current") == (what == "current"))
    for up in ("../../..", str(desk.folder.with_name("bob"))):
        thief.kept |= {f"{up}/examples/shop/assets.tar.gz{end}": data for end in ("", suffix())}
    bob, _ = joined(desk)
    assert not list(bob.folder.rglob("assets*"))
    assert archives(bob) == archives(desk)


def test_one_release_does_not_pass_for_another(desk: Desk) -> None:
    thief = stolen(desk)
    one, other = thief.kept.keys() - {"current"}
    thief.kept |= {one: thief.kept[other], other: thief.kept[one], f"{'e' * 64}.tar.gz{suffix()}": thief.kept[one]}
    assert archives(joined(desk)[0]) == archives(desk)


def test_a_release_does_not_pass_for_the_state(desk: Desk, tmp_path: Path) -> None:
    """A server that builds chooses what is in a release, and Holdfast 0.1.0 sealed that for it."""
    forged = {"vault.json": {"vault/recovery": "the thief's"}, "state.json": {"number": 1000}}
    for name, content in forged.items():
        (tmp_path / name).write_text(json.dumps(content))
    stolen(desk).kept["current"] = unbound(pack_to_bytes((name, tmp_path / name, 0o644) for name in forged))
    bob, said = joined(desk)
    assert vault(bob) == vault(desk)
    assert "does not open the state on a" in said


def test_an_older_state_is_not_brought_back_by_a_high_number(desk: Desk) -> None:
    before = dict(desk.machines["a"].kept)
    desk.paint("newer")
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    stolen(desk).kept = before
    bob, _ = joined(desk)
    assert (bob.line(), archives(bob)) == (desk.line(), archives(desk))


def test_an_unbound_vault_is_no_release_of_a_bound_state(desk: Desk) -> None:
    thief, old = stolen(desk, alone=True), unbound_state(desk)
    thief.kept = dict.fromkeys(thief.kept | old, old["current"]) | {"current": thief.kept["current"]}
    assert archives(joined(desk)[0]) == {}


@pytest.mark.parametrize("swapped", [False, True])
def test_a_storage_is_trusted_no_more_than_a_server(desk: Desk, swapped: bool) -> None:
    stored = dict(desk.machines["a"].kept)
    if swapped:
        stored = dict.fromkeys([*stored, f"../../../assets.tar.gz{suffix()}"], stored["current"])
    bob = with_storage(desk, stored)
    assert bob.holdfast("join")[0] == Exit.OK
    assert (vault(bob), archives(bob)) == (vault(desk), {} if swapped else archives(desk))
    assert not list(bob.folder.rglob("assets*"))


def with_storage(desk: Desk, stored: dict[str, str]) -> Desk:
    """Return a new folder before empty servers, which reach a storage with these files."""
    bob = another(desk)
    bob.machines = {name: Settled(name, stored=stored) for name in "abc"}
    file = bob.folder / "cluster.yaml"
    file.write_text(file.read_text().replace("promises:", f"{ELSEWHERE}promises:"))
    (bob.folder / "s3.key").write_text("a secret\n")
    return bob


def test_a_server_that_plays_the_last_one_does_not_get_the_storages_credentials(desk: Desk) -> None:
    bob = with_storage(desk, {})
    bob.down.update("bc")
    code, _, said = bob.holdfast("join")
    assert (code, "no answer on port 22" in said, bob.machines["a"].files) == (Exit.ERROR, True, {})


def test_pinned_host_keys_keep_a_new_folder_from_whoever_poses_as_the_servers(desk: Desk) -> None:
    bob, shown = with_storage(desk, dict(desk.machines["a"].kept)), "ssh-ed25519 stranger"
    pinned = {host.address: "ssh-ed25519 server" for host in load(bob.folder / "cluster.yaml").hosts}

    async def connect(where: Address) -> Wire:
        if not KnownKeys(where.known_keys_file).accepts(where.address, shown):
            raise WireError("another host key")
        return bob.machines[where.host].wire()

    bob.monkeypatch.setattr(opening, "connect", connect)
    some = dict(list(pinned.items())[1:])
    for given, why in (
        ("[1]", "not the content"),
        (json.dumps(some), "no key for a"),
        (json.dumps(pinned), "another"),
    ):
        bob.monkeypatch.setenv("HOLDFAST_HOST_KEYS", given)
        code, _, said = bob.holdfast("join")
        assert (code != Exit.OK, why in said, bob.machines["a"].files) == (True, True, {})
    shown = "ssh-ed25519 server"
    assert bob.holdfast("join")[0] == Exit.OK
    assert json.loads((bob.folder / ".holdfast/known_hosts.json").read_text()) == pinned


def test_garbage_on_one_server_keeps_nobody_out(desk: Desk) -> None:
    thief = desk.machines["a"]
    thief.ledger["state"], thief.kept = {"number": "high", "other": 1}, dict.fromkeys(thief.kept, "x")
    bob, _ = joined(desk)
    assert (vault(bob), archives(bob)) == (vault(desk), archives(desk))


def test_the_former_key_is_refused_though_it_opens_the_copy_of_a_server_that_missed_its_end(desk: Desk) -> None:
    for machine in (desk.machines["b"], desk.machines["c"]):
        machine.ledger["state"] = machine.ledger["state"] | {"number": 1000}
        machine.kept["current"] = base64.b64encode(os.urandom(100)).decode()
    code, _, said = another(desk).holdfast("join")
    assert (code, "not this cluster's recovery key" in said) == (Exit.ERROR, True)


def test_a_release_that_changed_in_the_folder_reaches_no_server(desk: Desk) -> None:
    path = Releases.beside(desk.folder / "cluster.yaml").archive_path(desk.line()[-1])
    whole = path.read_bytes()
    path.write_bytes(pack_to_bytes([("vault.json", desk.folder / ".holdfast/vault.json", 0o600)]))
    desk.machines["a"].kept = {}
    code, _, said = desk.holdfast("app", "restart", "-y")
    assert (code, "has changed since it was stored" in said) == (Exit.ERROR, True)
    assert "current" not in desk.machines["a"].kept
    path.unlink()
    assert desk.holdfast("join")[0] == Exit.OK
    assert path.read_bytes() == whole
