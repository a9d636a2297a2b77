"""dehydrated's hook for DNS-01: add TXT records, wait until the zone's name servers have them, and remove them."""

import os
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Literal

from holdfast.host import commands
from holdfast.host.errors import HostError
from holdfast.host.hooks import masked_last_line
from holdfast.host.waiting import holds_within

from .settings import DnsSettings

Action = Literal["add", "remove"]
TIMEOUT_S = 120.0
PROPAGATION_TIMEOUT_S, POLL_S = 300.0, 3.0
TTL_S = 30
MAX_CNAMES = 8
# No zone uses this label, so only a wildcard matches it.
UNUSED_LABEL = "_holdfast-unused"
# Names from DNS answers go into commands, so they are validated.
_NAME = re.compile(r"(\w[\w-]*\.)+", re.ASCII)


@dataclass(frozen=True, slots=True)
class TxtRecord:
    """A TXT record that the certificate authority will look for."""

    name: str
    value: str


def parse_challenge_records(args: Sequence[str]) -> tuple[TxtRecord, ...]:
    """Return the records that dehydrated requests. Each has three arguments: domain, token and value."""
    pairs = zip(args[::3], args[2::3], strict=True)
    return tuple(TxtRecord(f"_acme-challenge.{domain.removeprefix('*.')}", value) for domain, value in pairs)


def handle_hook_event(dns: DnsSettings, event: str, args: Sequence[str]) -> None:
    """Handle one of dehydrated's hook events; most are ignored. Raises HostError."""
    if event == "deploy_challenge":
        records = _add_records(dns, args)
        name_servers = {record: _find_name_servers(dns, record.name) for record in records}
        # Continue after a timeout too: the authority may reach name servers that this host cannot.
        holds_within(lambda: all(_is_served(*item) for item in name_servers.items()), PROPAGATION_TIMEOUT_S, POLL_S)
    elif event == "clean_challenge":
        for record in parse_challenge_records(args):
            _change_record(dns, "remove", follow_cnames(dns, record))


def _add_records(dns: DnsSettings, args: Sequence[str]) -> list[TxtRecord]:
    """Add all records of a challenge, or none. Raises HostError with the domain whose record could not be added."""
    added_records: list[TxtRecord] = []
    for domain, requested_record in zip(args[::3], parse_challenge_records(args), strict=True):
        try:
            record = follow_cnames(dns, requested_record)
            _change_record(dns, "add", record)
        except HostError as error:
            # dehydrated does not clean up after a failed hook, and a provider may refuse the same record twice.
            for added_record in added_records:
                with suppress(HostError):
                    _change_record(dns, "remove", added_record)
            raise HostError(f"for {domain}, {error}") from error
        added_records.append(record)
    return added_records


def follow_cnames(dns: DnsSettings, record: TxtRecord) -> TxtRecord:
    """Return the record, renamed to the end of its CNAME chain, where the authority looks. Raises HostError."""
    name = record.name
    for _ in range(MAX_CNAMES):
        target = _resolve_cname(dns, name)
        # Ignore a CNAME that comes from a wildcard: once the name has its own TXT record, the wildcard won't apply.
        if not target or target == _resolve_cname(dns, f"{UNUSED_LABEL}.{name.partition('.')[2]}"):
            return replace(record, name=name)
        name = target
    raise HostError(f"`acme_dns` found too many CNAMEs at {record.name}: check for a loop")


def _resolve_cname(dns: DnsSettings, name: str) -> str:
    """Return a name's CNAME target, or "".

    The configured DNS server is asked first. If it returns no CNAME, the system's resolver is asked too, because the
    configured server may serve only the zone that the CNAME points to.
    """
    targets = _dig((dns.server,), name, "CNAME") if dns.server else None
    if not targets:
        targets = _dig((), name, "CNAME")
    return targets[0].lower().removesuffix(".") if targets and _NAME.fullmatch(targets[0]) else ""


def format_nsupdate_input(server: str, action: Action, record: TxtRecord) -> str:
    """Return the input with which nsupdate adds or removes one record.

    Other records of the same name are kept, because a domain and its wildcard have their challenges under one name.
    """
    change = f"add {record.name}. {TTL_S}" if action == "add" else f"delete {record.name}."
    return f'server {server}\nupdate {change} TXT "{record.value}"\nsend\n'


def _change_record(dns: DnsSettings, action: Action, record: TxtRecord) -> None:
    if dns.server:
        script = format_nsupdate_input(dns.server, action, record)
        result = commands.run(("nsupdate", "-v", "-k", dns.key_file), TIMEOUT_S, stdin_data=script)
    else:
        environment = os.environ | {
            "HOLDFAST_ACTION": action,
            "HOLDFAST_RECORD": record.name,
            "HOLDFAST_VALUE": record.value,
            "HOLDFAST_KEY_FILE": str(dns.key_file),
        }
        result = commands.run(("sh", "-ec", dns.command), TIMEOUT_S, env=environment)
    if not result.ok:
        last_line = masked_last_line(result.stderr or result.stdout, dns.key_file.read_text())
        reason = last_line or f"exit code {result.exit_code}"
        raise HostError(f"`acme_dns` could not {action} {record.name}: {reason}")


def _find_name_servers(dns: DnsSettings, name: str) -> tuple[str, ...]:
    """Return the name servers of a name's zone.

    The hook polls these servers for a new record. It does not poll a resolver, because that would cache the answer
    that the record does not exist.
    """
    labels = name.split(".")
    primary = (dns.server,) if dns.server else ()
    for zone in (".".join(labels[first:]) for first in range(len(labels) - 1)):
        if zone_servers := _dig(primary, zone, "NS"):
            return (*primary, *zone_servers)
    return primary


def _is_served(record: TxtRecord, servers: Iterable[str]) -> bool:
    """Return whether at least one server answers, and all that answer have the record."""
    answers = [answer for server in servers if (answer := _dig((server,), record.name, "TXT")) is not None]
    return bool(answers) and all(f'"{record.value}"' in answer for answer in answers)


def _dig(servers: Iterable[str], name: str, record_type: str) -> list[str] | None:
    """Return the values of the records with exactly this name and type, or None if dig fails.

    If ``servers`` is empty, the system's resolver is asked.
    """
    options = ("+noall", "+answer", "+time=3", "+tries=1", *(f"@{server}" for server in servers))
    result = commands.run(("dig", *options, f"{name}.", record_type), TIMEOUT_S)
    if not result.ok:
        return None
    # The fields of an answer are the name, the TTL, the class, the type and the value.
    rows = (line.split(maxsplit=4) for line in result.stdout.splitlines())
    return [fields[4] for fields in rows if fields[3:4] == [record_type] and fields[0].lower() == f"{name}."]
