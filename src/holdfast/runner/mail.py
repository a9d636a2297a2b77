"""Questions and orders to the mail relays of all hosts."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from holdfast.design.design import Design
from holdfast.host import records
from holdfast.host.commands import NOT_FOUND
from holdfast.model.grouping import grouped
from holdfast.model.mail import MailTerms
from holdfast.model.mail_queue import MailState, QueuedMail
from holdfast.model.mailing import PROGRAM
from holdfast.model.probes import Output
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Fleet
from holdfast.runner.plan import Plan
from holdfast.wire.base import WireError

# A mail service that does not answer takes longest.
TIMEOUT_S = 180.0
NO_MAIL = "no application of this cluster has mail: name your mail service under mail in the cluster file, and apply"
# A mail, and the host that has it.
Placed = tuple[str, QueuedMail]


@dataclass(frozen=True, slots=True)
class Relays:
    """The relays of a cluster: their hosts, and the wires there."""

    hosts: tuple[str, ...]
    fleet: Fleet

    @property
    def unasked(self) -> list[str]:
        """The hosts that do not answer, or were left out."""
        return [host for host in self.hosts if host not in self.fleet.wires]

    async def test(self, address: str) -> dict[str, str]:
        """Send a mail from each host; return by host why the service did not take it, "" if it did."""
        answers = await self._run(("test", address), dict.fromkeys(self.hosts, ()))
        return {host: _failure(each) for host, each in answers.items()}

    async def queued(self) -> list[Placed]:
        """Return all mail that has not left, the oldest first. Raises RunError."""
        answers = await self._run(("list",), dict.fromkeys(self.hosts, ()))
        # A host that has no relay yet, or no longer, has no queue to ask.
        said = _checked({host: each for host, each in answers.items() if each.exit_code != NOT_FOUND})
        try:
            found = [(host, records.parse(QueuedMail, line)) for host in said for line in said[host].splitlines()]
        except records.Malformed as error:
            raise RunError(f"the answer of a relay cannot be read: {error}") from None
        return sorted(found, key=lambda each: each[1].accepted_s)

    async def act(self, verb: str, mails: Iterable[Placed]) -> str:
        """Show, retry or drop mails; return what the hosts printed. Raises RunError."""
        ids = grouped((host, mail.id) for host, mail in mails)
        return "".join(_checked(await self._run((verb,), ids)).values())

    async def _run(self, words: tuple[str, ...], ids: Mapping[str, Iterable[str]]) -> dict[str, Output]:
        wires = {host: wire for host, wire in self.fleet.wires.items() if host in ids}
        asked = (wire.run((PROGRAM, *words), " ".join(ids[host]).encode(), TIMEOUT_S) for host, wire in wires.items())
        return dict(zip(wires, await asyncio.gather(*asked), strict=True))


def relay_hosts(design: Design) -> tuple[str, ...]:
    """Return the hosts that have a relay. Raises RunError when there is none."""
    if not (found := _offering(design)):
        raise RunError(NO_MAIL)
    return found


async def stranded(before: Design, after: Design, fleet: Fleet) -> list[str]:
    """Name the hosts that lose their relay while it has mail to send, each with the way out. Raises RunError."""
    staying = _offering(after)
    return await _unsent(Relays(tuple(host for host in _offering(before) if host not in staying), fleet))


async def left_behind(plan: Plan, fleet: Fleet) -> list[str]:
    """Name the same for a plan that removes relays and moves nothing. A relay that is broken holds no plan up."""
    hosts = tuple(each.member.host for each in plan.changes if (each.action, each.key) == ("-", f"file:{PROGRAM}"))
    try:
        return await _unsent(Relays(hosts, fleet))
    except (RunError, WireError) as error:
        return [f"mail may be left in a queue that nobody would send: {error}"]


async def _unsent(relays: Relays) -> list[str]:
    unsent = grouped((host, mail) for host, mail in await relays.queued() if mail.state is not MailState.CAUGHT)
    return [
        f"{host} has mail in its queue ({len(mails)}) that nobody would send. With the previous file, run "
        "holdfast mail list, then mail retry or mail drop"
        for host, mails in sorted(unsent.items())
    ]


def _offering(design: Design) -> tuple[str, ...]:
    offered = ((member.host, offer.terms) for member, each in design.declarations.items() for offer in each.offers)
    return tuple(host for host, terms in offered if isinstance(terms, MailTerms))


def _failure(output: Output) -> str:
    if output.exit_code == NOT_FOUND:
        return "it has no relay yet: holdfast apply installs it"
    return (output.stderr.strip() or f"exit code {output.exit_code}") if output.exit_code else ""


def _checked(answers: Mapping[str, Output]) -> dict[str, str]:
    if failed := [f"{host}: {_failure(each)}" for host, each in answers.items() if each.exit_code]:
        raise RunError("\n".join(failed))
    return {host: each.stdout for host, each in answers.items()}
