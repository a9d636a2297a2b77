"""Keys that are made on the servers: their public halves are fetched, and become values for the other hosts."""

import re
from collections.abc import Mapping
from dataclasses import replace

from holdfast.design.design import Design
from holdfast.host.commands import NOT_FOUND
from holdfast.model.parts import KeyPair
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet, each_host
from holdfast.wire.base import Wire

TIMEOUT_S = 60.0
# What a host says goes into the files of all others: nothing but keys of 32 bytes in base64. The last two bits
# must be zero, or the others could load none of their peers.
_KEY = re.compile("[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
# That in use, and the next one.
MOST_KEYS = 2


def _on(design: Design, host: str) -> list[KeyPair]:
    return [part for member in design.on(host) for part in design.parts[member] if isinstance(part, KeyPair)]


async def public_keys(design: Design, fleet: Fleet, remembered: Mapping[str, str]) -> dict[str, str]:
    """Return the values of the key pairs on those hosts that answer. Raises RunError for one that cannot be used.

    One whose command fails is left out: an apply must be able to repair that. ``remembered``: the values last
    seen, by name, so that no host can claim the key of one that is absent.
    """

    async def one(host: str, wire: Wire) -> dict[str, str]:
        found = {}
        for pair in _on(design, host):
            # A new host lacks the program. env has an exit code for that; sudo has none.
            said = await wire.run(("env", *pair.show), timeout_s=TIMEOUT_S)
            keys = said.stdout.split()
            if len(keys) > MOST_KEYS or not all(map(_KEY.fullmatch, keys)):
                raise RunError(f"{host}: {' '.join(pair.show)} prints something else than public keys")
            if said.exit_code in (0, NOT_FOUND):
                found[pair.name] = " ".join(keys)
        return found

    answers, _ = await each_host(fleet, one)
    last_seen = {
        host.name: {pair.name: remembered.get(pair.name, "") for pair in _on(design, host.name)}
        for host in design.spec.hosts
    }
    _refuse_copies({host: keys | answers.get(host, {}) for host, keys in last_seen.items()})
    return {name: keys for own in answers.values() for name, keys in own.items()}


def _refuse_copies(answers: Mapping[str, Mapping[str, str]]) -> None:
    owners: dict[str, str] = {}
    for host, own in answers.items():
        for key in " ".join(own.values()).split():
            if owners.setdefault(key, host) != host:
                raise RunError(
                    f"{owners[key]} and {host} have the same key, {key}: one is a copy of the other's disk, or "
                    "poses as it. Reinstall its operating system"
                )


async def with_keys(ctx: RunContext) -> RunContext:
    """Have all hosts make the keys that they lack, and return the context with the public ones. Raises RunError."""
    left_out = [host.name for host in ctx.design.spec.hosts if host.name not in ctx.fleet.wires]
    for host in ctx.fleet.wires:
        for pair in _on(ctx.design, host):
            await ctx.fleet.run(host, (*pair.make, *left_out), TIMEOUT_S)
    return replace(ctx, values={**ctx.values, **await public_keys(ctx.design, ctx.fleet, ctx.values)})
