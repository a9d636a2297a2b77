"""Query and control the mail relays of all hosts."""

import asyncio
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from holdfast.common.grouping import group_by_key
from holdfast.config.options.mail import MailTerms
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.core.plan.plan import Plan
from holdfast.engines.mail.queue import MailState, QueuedMail
from holdfast.engines.mail.senders import PROGRAM
from holdfast.host import records
from holdfast.host.commands import NOT_FOUND
from holdfast.ssh.connection import WireError

# The timeout for a relay's commands. It must allow for a test mail to a mail service that does not answer.
TIMEOUT_S = 180.0
NO_MAIL = "this cluster sends no mail: name your mail service under `mail` in the cluster file, and apply"
# A host, and a mail in its queue.
HostMail = tuple[str, QueuedMail]


@dataclass(frozen=True, slots=True)
class Relays:
    """The mail relays of a cluster: their hosts, and the connections to them."""

    hosts: tuple[str, ...]
    fleet: Fleet

    @property
    def unreachable_hosts(self) -> list[str]:
        """The hosts that do not answer, or that the operator excluded."""
        return [host for host in self.hosts if host not in self.fleet.wires]

    async def send_test_mail(self, address: str) -> dict[str, str]:
        """Send a test mail from each host. Returns, by host, the reason for a rejection, or "" if there was none."""
        answers = await self._run_on_all_hosts(("test", address))
        return {host: _failure_reason(output) for host, output in answers.items()}

    async def list_queued(self) -> list[HostMail]:
        """Return all queued mail, oldest first. Raises RunError."""
        answers = await self._run_on_all_hosts(("list",))
        # A host without a relay (not yet installed, or removed) has no queue.
        listings = _require_success(
            {host: output for host, output in answers.items() if output.exit_code != NOT_FOUND}
        )
        try:
            mails = [
                (host, records.parse(QueuedMail, line)) for host in listings for line in listings[host].splitlines()
            ]
        except records.MalformedError as error:
            raise RunError(f"the answer of a relay cannot be read: {error}") from None
        return sorted(mails, key=lambda entry: entry[1].accepted_s)

    async def run_on_mails(self, verb: str, mails: Iterable[HostMail]) -> str:
        """Run the mail program's ``verb`` (show, retry or drop) on mails; return its output. Raises RunError."""
        ids = group_by_key((host, mail.id) for host, mail in mails)
        return "".join(_require_success(await self._run((verb,), ids)).values())

    async def _run_on_all_hosts(self, args: tuple[str, ...]) -> dict[str, Output]:
        return await self._run(args, ids=dict.fromkeys(self.hosts, ()))

    async def _run(self, args: tuple[str, ...], ids: Mapping[str, Iterable[str]]) -> dict[str, Output]:
        """Run the mail program on each host in ``ids``, passing that host's mail IDs on standard input."""
        wires = {host: wire for host, wire in self.fleet.wires.items() if host in ids}
        calls = (wire.run((PROGRAM, *args), " ".join(ids[host]).encode(), TIMEOUT_S) for host, wire in wires.items())
        return dict(zip(wires, await asyncio.gather(*calls), strict=True))


def relay_hosts(design: Design) -> tuple[str, ...]:
    """Return the hosts that have a relay. Raises RunError when there is none."""
    if not (hosts := _hosts_with_relay(design)):
        raise RunError(NO_MAIL)
    return hosts


async def find_stranded_mail(old_design: Design, new_design: Design, fleet: Fleet) -> list[str]:
    """Return a message for each host that still has unsent mail, but has no relay in ``new_design``.

    Each message includes the remedy. Raises RunError.
    """
    remaining_hosts = _hosts_with_relay(new_design)
    return await _describe_unsent(
        Relays(tuple(host for host in _hosts_with_relay(old_design) if host not in remaining_hosts), fleet)
    )


async def find_mail_left_behind(plan: Plan, fleet: Fleet) -> list[str]:
    """Return the same messages as `find_stranded_mail`, but for the hosts that lose their relay in ``plan``.

    This function is for plans that move no members between hosts. If a relay cannot list its queue, the result has a
    message about that, and no error is raised.
    """
    removals = (change for change in plan.changes if change.action == "-")
    hosts = tuple(change.member.host for change in removals if change.key == f"file:{PROGRAM}")
    try:
        return await _describe_unsent(Relays(hosts, fleet))
    except (RunError, WireError) as error:
        return [f"mail may be left unsent in a queue: {error}"]


async def _describe_unsent(relays: Relays) -> list[str]:
    counts = Counter(host for host, mail in await relays.list_queued() if mail.state is not MailState.CAUGHT)
    return [
        f"{host} has mail in its queue ({count}) that would never be sent. With the previous cluster file, run "
        "holdfast mail list, then holdfast mail retry or holdfast mail drop"
        for host, count in sorted(counts.items())
    ]


def _hosts_with_relay(design: Design) -> tuple[str, ...]:
    """Return the hosts of the members that offer to relay mail for other members."""
    offers = ((member, offer) for member, declaration in design.declarations.items() for offer in declaration.offers)
    return tuple(member.host for member, offer in offers if isinstance(offer.terms, MailTerms))


def _failure_reason(output: Output) -> str:
    if output.exit_code == NOT_FOUND:
        return "this host has no relay yet: holdfast apply installs one"
    if not output.exit_code:
        return ""
    return output.stderr.strip() or f"exit code {output.exit_code}"


def _require_success(answers: Mapping[str, Output]) -> dict[str, str]:
    if failed := [f"{host}: {_failure_reason(output)}" for host, output in answers.items() if output.exit_code]:
        raise RunError("\n".join(failed))
    return {host: output.stdout for host, output in answers.items()}
