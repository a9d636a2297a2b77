"""Generate key pairs on the servers, and fetch the public keys, which are filled into the files of other hosts."""

import re
from collections.abc import Mapping
from dataclasses import replace

from holdfast.core.context import RunContext
from holdfast.core.contract.parts import KeyPair
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.host.commands import NOT_FOUND
from holdfast.ssh.connection import Wire

TIMEOUT_S = 60.0
# A host's keys go into the configuration of all other hosts, so accept only 32-byte keys in base64. The two padding
# bits must be zero; otherwise WireGuard on the other hosts would reject its whole list of peers.
_KEY = re.compile("[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
# A host has at most two keys: the one in use, and its successor during a rotation.
MAX_KEYS = 2


def _key_pairs_on(design: Design, host: str) -> list[KeyPair]:
    return [part for member in design.members_on(host) for part in design.parts[member] if isinstance(part, KeyPair)]


async def fetch_public_keys(design: Design, fleet: Fleet, known_keys: Mapping[str, str]) -> dict[str, str]:
    """Return the public keys of the reachable hosts, by the name of their `KeyPair`.

    If a pair's ``show_argv`` command fails, the pair is omitted, so that an apply can still run and repair it.
    ``known_keys`` holds the keys that were last seen, under the same names. They are included in the check for
    duplicates, so that no host can claim the key of a host that is down.

    Raises RunError for an invalid or duplicate key.
    """

    async def fetch_keys(host: str, wire: Wire) -> dict[str, str]:
        host_keys = {}
        for pair in _key_pairs_on(design, host):
            # On a new host, the command is not installed yet. Run it through env, which reports a missing command
            # with exit code 127; sudo would exit with 1, as it does for any other error.
            output = await wire.run(("env", *pair.show_argv), timeout_s=TIMEOUT_S)
            keys = output.stdout.split()
            if len(keys) > MAX_KEYS or not all(map(_KEY.fullmatch, keys)):
                raise RunError(f"{host}: {' '.join(pair.show_argv)} printed something other than public keys")
            if output.exit_code in (0, NOT_FOUND):
                host_keys[pair.name] = " ".join(keys)
        return host_keys

    answers, _ = await run_on_hosts(fleet, fetch_keys)
    last_seen = {
        host.name: {pair.name: known_keys.get(pair.name, "") for pair in _key_pairs_on(design, host.name)}
        for host in design.spec.hosts
    }
    _refuse_duplicate_keys({host: keys | answers.get(host, {}) for host, keys in last_seen.items()})
    return {name: keys for host_keys in answers.values() for name, keys in host_keys.items()}


def _refuse_duplicate_keys(keys_by_host: Mapping[str, Mapping[str, str]]) -> None:
    owners: dict[str, str] = {}
    for host, host_keys in keys_by_host.items():
        for key in " ".join(host_keys.values()).split():
            if owners.setdefault(key, host) != host:
                raise RunError(
                    f"{owners[key]} and {host} have the same key, {key}: one of these hosts was cloned from the "
                    "other, or impersonates it. Reinstall the operating system of the clone or impostor"
                )


async def ensure_key_pairs(ctx: RunContext) -> RunContext:
    """Generate missing key pairs on all hosts, and return the context with the public keys. Raises RunError."""
    # The command is told which hosts are unreachable, because they would not learn of a new key.
    absent_hosts = [host.name for host in ctx.design.spec.hosts if host.name not in ctx.fleet.wires]
    for host in ctx.fleet.wires:
        for pair in _key_pairs_on(ctx.design, host):
            await ctx.fleet.run(host, (*pair.generate_argv, *absent_hosts), TIMEOUT_S)
    return replace(ctx, values={**ctx.values, **await fetch_public_keys(ctx.design, ctx.fleet, ctx.values)})
