"""Replay pages on servers, and repeat those that seem worse until chance and cold caches are ruled out."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.core.context import RunContext
from holdfast.core.contract.guards import list_guards
from holdfast.core.contract.hooks.log_templates import extract_message
from holdfast.core.contract.hooks.logs import LogQuery
from holdfast.core.contract.hooks.traffic import Harm
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Call
from holdfast.core.design.design import Design
from holdfast.core.fleet import probes_of
from holdfast.core.status.comparison import Regression
from holdfast.core.status.journals import search_journal
from holdfast.core.status.log_excerpts import MAX_REASON_LENGTH, JournalLine, failure_line
from holdfast.core.status.traffic import TIMEOUT_S, run_collectors
from holdfast.features.release.replay import Answers, is_still_worse
from holdfast.features.release.service.replay import Answer
from holdfast.ssh.connection import WireError

# The old release is replayed only for this long, which keeps a good release quick. The new one may be slower.
OLD_LIMIT_S, NEW_LIMIT_S = 2.0, 6.0
# If two releases are alike, one of them fails while the other works in at most one round of four. Seven such
# rounds in a row come by chance once in 16,000 times.
ROUNDS, ROUND_PAUSE_S = 7, 0.4
# A page that is slow or unavailable (503) gets this long to fill the caches of all processes.
WARM_UP_S, MAX_CONFIRM_S = 15.0, 120.0
_MAX_SHOWN_ROUTES, _MAX_SHOWN_ERRORS, _SEARCHED_LINES = 8, 3, 1000


@dataclass(frozen=True, slots=True)
class Replayer:
    """Replays the pages of one application. ``options`` are those of the collector, but for the host's address."""

    home: str
    options: Mapping[str, Any]

    @classmethod
    def of(cls, design: Design, component: str) -> "Replayer | None":
        """Return the replayer of an application; None if it has no visitors, as an internal service."""
        applications = {
            binding.server.component: (binding.offer.terms, binding.offer.port)
            for binding in design.bindings
            if isinstance(binding.offer.terms, HttpTerms)
        }
        if component not in applications:
            return None
        terms, port = applications[component]
        paths = {other.path for other, _ in applications.values() if _may_share_domain(other, terms)}
        other_prefixes = sorted(path for path in paths if path.startswith(f"{terms.path}/"))
        options = {"port": port, "domains": terms.domains, "prefix": terms.path, "other_prefixes": other_prefixes}
        home, guards = f"{terms.health_host}{terms.path}/", list_guards(design.spec, terms.private_path)
        return cls(home, {**options, "guards": guards, "home": home})

    def on_port(self, port: int) -> "Replayer":
        """Return the replayer for a copy of the application that listens on another port."""
        return replace(self, options={**self.options, "port": port})

    async def replay(
        self, ctx: RunContext, host: str, pages: Sequence[str], limit_s: float, **options: int
    ) -> Answers:
        """Return a host's answers. Pages for which there was no time are missing, and all are if the replay fails."""
        if not pages:
            return {}
        site = {**self.options, "address": ctx.design.spec.host(host).address}
        call = Call(f"{__package__}.service.replay:collect", {"pages": pages, "limit_s": limit_s, **site, **options})
        answers, gaps = await run_collectors(ctx.fleet, {host: {"replay": (call, limit_s + 3 * TIMEOUT_S)}})
        for gap in gaps:
            ctx.report(f"the release is judged without the {gap}")
        fields_by_page = answers.get(host, {}).get("replay", {}).get("answers", {})
        return {page: Answer(**fields) for page, fields in fields_by_page.items()}

    async def confirm(
        self, ctx: RunContext, suspects: Mapping[str, Regression], host: str, other_host: str, first: Answers
    ) -> list[Regression]:
        """Return the suspects that are worse on ``host`` every time. One good answer clears a page.

        ``first`` are the answers that they seemed worse than. ``other_host``, unless "", still gives such answers.
        """
        remaining, counts, started_s = dict(suspects), dict.fromkeys(suspects, 0), time.monotonic()
        fastest: dict[str, Answer] = {}
        confirmed: list[Regression] = []
        while remaining and not confirmed and time.monotonic() - started_s < MAX_CONFIRM_S:
            await asyncio.sleep(ROUND_PAUSE_S)
            answers = await self.replay(ctx, host, list(remaining), OLD_LIMIT_S, asset_limit=0)
            if not answers:
                break
            others = (
                await self.replay(ctx, other_host, list(answers), NEW_LIMIT_S, asset_limit=0) if other_host else {}
            )
            is_warm = time.monotonic() - started_s >= WARM_UP_S
            for page, answer in answers.items():
                counts[page] += 1
                harm, other = remaining[page].harm, others.get(page)
                if harm is Harm.SLOW and other:
                    # Noise only adds time, so the other release is as fast as its best answer in all rounds.
                    fastest[page] = min(other, fastest.get(page, other), key=lambda each: each.duration_s)
                    other = fastest[page] if counts[page] >= ROUNDS else None
                if not is_still_worse(harm, answer, other, first.get(page)):
                    del remaining[page]
                elif counts[page] >= ROUNDS and (is_warm or (harm is not Harm.SLOW and answer.status != 503)):
                    confirmed.append(remaining[page])
        return confirmed


def _may_share_domain(one: HttpTerms, other: HttpTerms) -> bool:
    return not one.domains or not other.domains or bool({*one.domains} & {*other.domains})


async def describe_findings(
    ctx: RunContext, member: Member, units: Sequence[str], since_s: float, findings: Sequence[Regression]
) -> str:
    """Return a line for each finding, and the errors that a member's units have logged since ``since_s``.

    Without ``units``, those of the member's probes are searched.
    """
    lines = [finding.describe() for finding in findings[:_MAX_SHOWN_ROUTES]]
    if len(findings) > _MAX_SHOWN_ROUTES:
        lines.append(f"and {len(findings) - _MAX_SHOWN_ROUTES} more")
    units = units or [unit for probe in probes_of(ctx.design, member) for unit in probe.units]
    query = LogQuery(units=tuple(units), since=datetime.fromtimestamp(since_s, UTC), limit=_SEARCHED_LINES)
    try:
        logged = await search_journal(member.host, ctx.fleet.wires[member.host], query, TIMEOUT_S)
    except WireError as error:
        return ctx.redact("\n  ".join(("", *lines, str(error))))
    # Secrets go first, because a shortened line could end with half of one.
    journal = [JournalLine(line.at.timestamp(), line.unit, extract_message(ctx.redact(line.text))) for line in logged]
    for _ in range(_MAX_SHOWN_ERRORS):
        if reason := failure_line(journal)[:MAX_REASON_LENGTH]:
            lines.append(f"{member.name} logged: {''.join(filter(str.isprintable, reason))}")
            journal = [line for line in journal if not line.text.startswith(reason)]
    return ctx.redact("\n  ".join(("", *lines)))
