"""Store the cluster's state (vault, releases, history) on its servers, so that another computer can take over.

The copies are *sealed* (encrypted and authenticated) with the recovery key, and updated by every change.
`fetching.py` gets them back.

Each version of the state has a *stamp*: its number, time and author. A server also keeps an unsealed copy of the
stamp in its ledger, the file that records what Holdfast has installed there.
"""

import base64
import json
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, replace
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from holdfast.cli.aliases import respell_command
from holdfast.core import agent
from holdfast.core.contract.hooks.backups import STATE_FOLDER
from holdfast.core.contract.parts import Directory
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.core.plan.plan import Plan
from holdfast.core.service.requests import STATE, StateRequest
from holdfast.host import files
from holdfast.host.files import write
from holdfast.ssh.connection import Wire, single_chunk
from holdfast.state import sealing
from holdfast.state.folder import claim
from holdfast.state.formats import SEALED_FORMAT
from holdfast.state.history import DETAIL_FILES, SUMMARY_FILES, get_operator_name
from holdfast.state.lab_state import HOST_KEYS, LAYOUT
from holdfast.state.releases import ROLLBACK_PREFIX, Releases, pack_to_bytes
from holdfast.state.sealing import CURRENT, FORMAT, MANIFEST, STAMP, VAULT, Stamp
from holdfast.state.vault import RECOVERY, Vault, mark_sent, read_values

KEY_VARIABLE = "HOLDFAST_RECOVERY_KEY"
# The last layout (the record of what runs where) of a cluster that lost all its servers. It is kept because it shows
# which site numbers already have a folder of off-site backups.
FORMER_LAYOUT = "former-layout.json"
# The places in which the applications keep their data. Like that data, it outlasts `holdfast remove`.
STORES = "stores.json"
# The number of recent runs whose plans and events are included in the state.
DETAILED_RUNS = 200
_TOP_LEVEL_FILES = (VAULT, HOST_KEYS, "ca.crt", LAYOUT, FORMER_LAYOUT, STORES, STAMP)


def read_stamp(folder: Path) -> Stamp:
    """Return the stamp of the state in an operator's ``.holdfast`` folder."""
    try:
        return Stamp(**json.loads((folder / STAMP).read_text()))
    except FileNotFoundError:
        return Stamp()


def parse_claimed_stamp(raw_stamp: Mapping[str, Any]) -> Stamp:
    """Convert the untrusted stamp from a server's ledger into one that is safe to compare and print."""
    number = raw_stamp.get("number")
    fields = (
        "".join(filter(str.isprintable, str(raw_stamp.get(name, "")))) for name in ("id", "at", "by", "command")
    )
    return Stamp(number if isinstance(number, int) else 0, *fields)


def refuse_stale(stamps: Iterable[Mapping[str, Any]], folder: Path) -> None:
    """Raise RunError if the servers' stamps show a change that is missing from the operator's folder."""
    newest = max(map(parse_claimed_stamp, stamps), key=lambda stamp: stamp.number, default=Stamp())
    if newest.has_changes_beyond(read_stamp(folder)):
        raise RunError(
            f"{newest.by} changed the cluster at {newest.at} (holdfast {respell_command(newest.command)}), "
            "and this folder lacks that change: holdfast join brings the folder up to date"
        )


async def check_up_to_date(fleet: Fleet, folder: Path) -> bool:
    """Raise RunError if the operator's folder is behind the servers. Return whether any server has a state."""
    stamps = [listing["stamp"] for listing in (await list_server_states(fleet)).values()]
    refuse_stale(stamps, folder)
    return bool(stamps)


async def list_server_states(fleet: Fleet) -> dict[str, agent.Data]:
    """Return the state's ``stamp`` and file ``names`` for each reachable host that has a copy."""
    answers, _ = await run_on_hosts(fleet, lambda _host, wire: agent.ask(wire, STATE, StateRequest(file_to_read="")))
    return {host: answer for host, answer in answers.items() if answer["stamp"]}


async def with_outdated_copies(plan: Plan, fleet: Fleet, vault: Vault) -> Plan:
    """Mark an empty plan as unfinished if a server's copy is old, or is not sealed with the recovery key.

    Applying any other plan renews all copies anyway. The servers pass a renewed copy on to the backup storages.
    """
    if not plan.is_empty or plan.unfinished:
        return plan
    answers, _ = await run_on_hosts(
        fleet, lambda _host, wire: agent.ask(wire, STATE, StateRequest(file_to_read=CURRENT))
    )
    copies = {
        host: sealing.open_current(vault.recovery_key, decode_base64(answer["data"]))
        for host, answer in answers.items()
        if answer["stamp"]
    }
    stamp = read_stamp(vault.path.parent)
    if hosts := [host for host, copy in copies.items() if not copy or copy.stamp != stamp]:
        note = f"apply renews the state on {', '.join(hosts)}: it is old, or sealed with a former recovery key"
        return replace(plan, unfinished=True, notes=(*plan.notes, note))
    return plan


async def push(design: Design, fleet: Fleet, folder: Path, command: str, interim: bool) -> dict[str, str]:
    """Update the state on all servers; return the reason for each host where that failed.

    ``interim`` means that the command has not succeeded yet. Raises RunError if a release in ``folder`` is damaged.
    """
    claim(folder)
    # The key comes from the vault that is sealed. A command's own copy may be from before a rotation.
    vault_values = read_values(folder / VAULT)
    key = vault_values[RECOVERY]
    now = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
    stamp = Stamp(read_stamp(folder).number + 1, secrets.token_hex(4), now, get_operator_name(), command)
    files.replace(folder.resolve() / STAMP, json.dumps(asdict(stamp)) + "\n", 0o600)
    releases = Releases(folder)
    manifest = {digest: releases.checksum(digest) for digest in sorted(releases.stored_digests())}
    digest_by_name = {sealing.sealed_name(key, checksum): digest for digest, checksum in manifest.items()}
    inline_files = {
        CURRENT: base64.b64encode(sealing.seal(key, CURRENT, _pack_current(folder, manifest, interim))).decode()
    }
    request: StateRequest = {
        "names": [CURRENT, *digest_by_name],
        "stamp": asdict(stamp) | {"interim": interim},
        "files": inline_files,
    }

    @cache
    def seal_release(name: str) -> bytes:
        return sealing.seal(key, name, releases.archive_path(digest_by_name[name]).read_bytes())

    async def push_to_host(host: str, wire: Wire) -> None:
        missing = (await agent.ask(wire, STATE, request | {"private": _is_private(design, host)}))["missing"]
        for name in (candidate for candidate in digest_by_name if candidate in missing):
            upload = StateRequest(file_to_store=name, size_bytes=len(seal_release(name)))
            await agent.ask(wire, STATE, upload, single_chunk(seal_release(name)))
        if missing:
            # Repeat the first request: a server switches to the new state only when it has all files.
            await agent.ask(wire, STATE, request)

    updated_hosts, failures = await run_on_hosts(fleet, push_to_host)
    if updated_hosts:
        mark_sent(folder, vault_values)
    return failures


def _is_private(design: Design, host: str) -> bool:
    """Return whether only root may read a host's state, which is so unless a member there backs the state up."""
    parts = (part for member in design.members_on(host) for part in design.parts[member])
    return not any(isinstance(part, Directory) and part.path == STATE_FOLDER for part in parts)


def _pack_current(folder: Path, manifest: Mapping[str, str], interim: bool) -> bytes:
    with TemporaryDirectory() as temp_dir:
        write(Path(temp_dir, MANIFEST), json.dumps(manifest))
        write(Path(temp_dir, FORMAT), json.dumps({"format": SEALED_FORMAT}))
        own_files = ((name, Path(temp_dir, name), 0o600) for name in (FORMAT, MANIFEST))
        return pack_to_bytes((*own_files, *_list_small_files(folder, interim)))


def _list_small_files(folder: Path, interim: bool) -> Iterator[tuple[str, Path, int]]:
    """Yield all state files except the archives of releases, in the form that `pack_to_bytes` expects."""
    runs = sorted((folder / "runs").glob("*"))
    run_files = [run / name for run in runs for name in SUMMARY_FILES]
    run_files += [run / name for run in runs[-DETAILED_RUNS:] for name in DETAIL_FILES]
    rollbacks = sorted(folder.glob(f"{ROLLBACK_PREFIX}*")) if interim else []
    top_level_files = (folder / name for name in _TOP_LEVEL_FILES)
    for path in (*top_level_files, *sorted(folder.glob("release*")), *rollbacks, *run_files):
        if path.is_file():
            yield str(path.relative_to(folder)), path, 0o600


def decode_base64(data: object) -> bytes:
    """Decode base64 data from a server; return empty bytes if it is invalid."""
    try:
        return base64.b64decode(str(data))
    except ValueError:
        return b""
