"""Find the mail that is queued in the hosts' mail relays, and show, retry or drop it."""

import asyncio
from collections.abc import Awaitable, Callable, Container, Sequence
from typing import TypeVar

from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.common.text import join_names
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError
from holdfast.core.opening import resolve_application
from holdfast.engines.mail.queue import MailState
from holdfast.features.mail.relays import HostMail, Relays, relay_hosts
from holdfast.features.staging.engine.names import StagingNames

T = TypeVar("T")


def select_for_retry(mails: Sequence[HostMail], include_held: bool) -> list[HostMail]:
    """Return the mails that may be sent again. Mail that is held back is included only with ``include_held``."""
    # Caught mail belongs to an application with `mail: catch`, and must never leave its host.
    sendable = ((host, mail) for host, mail in mails if mail.state is not MailState.CAUGHT)
    return [(host, mail) for host, mail in sendable if include_held or not mail.state.is_held_back]


def find_mails(cluster: Cluster, ids: Sequence[str] = (), app: str = "", held_only: bool = False) -> list[HostMail]:
    """Return the queued mails that pass all filters. Raises UsageError for an unknown ID or application.

    The filters are ``ids``, the application ``app``, and ``held_only``. An empty filter matches every mail.
    """
    queued_mails, spec = ask_relays(cluster, Relays.list_queued), cluster.design.spec
    staging_layers = (StagingNames(spec.layers[name]).layer for name in spec.stagings)
    # Reject an unknown application, unless it has mail: mail stays queued after its application is removed.
    if app and app not in {*staging_layers, *(mail.application for _, mail in queued_mails)}:
        resolve_application(cluster.file, spec, app)
    if unknown_ids := set(ids) - {mail.id for _, mail in queued_mails}:
        raise UsageError(f"no host has the mail {min(unknown_ids)}: it may have been sent; see holdfast mail list")
    return [
        (host, mail)
        for host, mail in queued_mails
        if (not ids or mail.id in ids)
        and (not app or mail.application == app)
        and (not held_only or mail.state.is_held_back)
    ]


def act_on_mails(cluster: Cluster, verb: str, mails: Sequence[HostMail]) -> str:
    """Have the relays show, retry or drop mails, and return their output. Raises RunError."""
    if not mails:
        return ""
    return ask_relays(cluster, lambda relays: relays.run_on_mails(verb, mails), {host for host, _ in mails})


def ask_relays(cluster: Cluster, query: Callable[[Relays], Awaitable[T]], only_hosts: Container[str] = ()) -> T:
    """Query the relays of all hosts, or of those in ``only_hosts``. Raises RunError if none answers."""
    hosts = tuple(host for host in relay_hosts(cluster.design) if not only_hosts or host in only_hosts)

    async def ask() -> T:
        async with cluster.require_fleet() as fleet:
            relays = Relays(hosts, fleet)
            if relays.unreachable_hosts == list(hosts):
                raise RunError(f"no host with a mail relay answers: {join_names(relays.unreachable_hosts)}")
            if relays.unreachable_hosts:
                say(f"skipped {join_names(relays.unreachable_hosts)}: unreachable, or excluded with --without")
            return await query(relays)

    return asyncio.run(ask())
