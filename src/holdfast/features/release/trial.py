"""Judge a release on its first server: by a replay while that server is drained, and then by its visitors' requests.

The *old* members still serve the previous release. If there are none, as with one server or a single instance, the
release is compared with the time before, and visitors get it while it is judged.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from holdfast.common.event import Event
from holdfast.core.apply.drain import drain_member, undrain_members
from holdfast.core.apply.gate import observe_members, wait_for
from holdfast.core.context import RunContext, Trial
from holdfast.core.contract.hooks.traffic import Harm, Request
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, Once
from holdfast.core.contract.probes import State
from holdfast.core.errors import RejectedError
from holdfast.core.plan.plan import Plan
from holdfast.core.status.comparison import (
    Regression,
    find_new_failures,
    find_outdated_routes,
    find_regressions,
)
from holdfast.features.release.replay import (
    Answers,
    answers_in_log,
    choose_pages,
    complete_from_log,
    describe_removed_pages,
    find_worse_pages,
)
from holdfast.features.release.replayer import NEW_LIMIT_S, OLD_LIMIT_S, Replayer, describe_findings
from holdfast.features.release.visitors import RequestLog, needs_more_requests, split_by_release
from holdfast.state.releases import Rollout

# The edge writes its log once a second.
POLL_S = 1.0


@dataclass
class Cleanup(Trial):
    """Going back after an interrupted release, which may have drained members that it never changed."""

    component: str
    plan: Plan

    async def begin(self, ctx: RunContext) -> None:
        """Undrain the members that stay as they are, so that they serve while the others are changed."""
        await undrain_members(ctx, _select_up_to_date(ctx.reachable_members(self.component), self.plan))


def _select_up_to_date(members: Sequence[Member], plan: Plan) -> list[Member]:
    pending = {change.member for change in plan.changes if change.effect >= Effect.RESTART}
    return [member for member in members if member not in pending]


@dataclass
class ReleaseTrial(Trial):
    """The judgement of one release. It raises RejectedError if the release is worse than the previous one.

    - ``replayer``: None if the release is not to be judged.
    - ``interrupted``: the release with which an interrupted command has begun this ``rollout``, or "".
    - ``standby_hosts``: the hosts of a second site, which have no visitors.
    - ``old_code_failure``: how the previous release fails since the migration, if it does. The release is then not
      rejected, because there is nothing to go back to. ``record_old_code_failure`` stores that text.
    """

    component: str
    plan: Plan
    replayer: Replayer | None
    rollout: Rollout
    record_old_code_failure: Callable[[str], None]
    interrupted: str = ""
    standby_hosts: frozenset[str] = frozenset()
    old_code_failure: str = ""
    # What is wrong with a release that stays, because of `old_code_failure`.
    own_failure: str = ""
    _log: RequestLog = field(init=False)
    _old: list[Member] = field(default_factory=list)
    _first: Member | None = None
    _is_over: bool = False
    _has_migration: bool = False
    _pages: Sequence[str] = ()
    _before_migration: Answers = field(default_factory=dict)
    _before_change: Answers = field(default_factory=dict)
    # The pages on which the old release has failed since the migration.
    _broken: dict[str, Regression] = field(default_factory=dict)
    _changed_s: float = 0.0

    async def begin(self, ctx: RunContext) -> None:
        """Note what works before the migration. Judge the servers that an interrupted command has changed."""
        members = self._members_in_charge(ctx)
        changed = _select_up_to_date(members, self.plan) if self._is_resumed else []
        await wait_for(ctx, changed)
        if self.replayer and not self.old_code_failure:
            await self._prepare(ctx, self.replayer, members, changed)
        else:
            self._is_over = True
        await undrain_members(ctx, changed)
        if self._first:
            await self.in_use(ctx, self._first)

    async def _prepare(
        self, ctx: RunContext, replayer: Replayer, members: list[Member], changed: list[Member]
    ) -> None:
        self._log, self._changed_s = RequestLog(self.component, self.rollout.since_s), self.rollout.since_s
        serving, _ = await asyncio.gather(self._find_serving(ctx, members), self._log.read(ctx))
        self._old = [member for member in serving if member not in changed]
        self._pages = choose_pages([*self._log.earlier, *self._log.later], replayer.home)
        self._has_migration = any(isinstance(part, Once) for member in members for part in ctx.design.parts[member])
        if self._is_resumed:
            self._before_migration = self._before_change = answers_in_log(self._log.earlier, self._pages)
        elif self._has_migration and self._old:
            host = self._old_host
            self._before_migration = await replayer.replay(ctx, host, self._pages, OLD_LIMIT_S, asset_limit=0)
        self._first = next((member for member in serving if member in changed), None)
        if self._first and self._old:
            self._before_change = await replayer.replay(ctx, self._old_host, self._pages, OLD_LIMIT_S)
            self._broken = self._find_broken_pages()
            await self.before_use(ctx, self._first)

    @property
    def _is_resumed(self) -> bool:
        return self.interrupted == self.rollout.release

    @property
    def _old_host(self) -> str:
        """A host that runs the old release, or "". An interrupted release reaches the last one last."""
        return self._old[-1].host if self._old else ""

    def _members_in_charge(self, ctx: RunContext) -> list[Member]:
        """Return the application's reachable members, without those of a standby site."""
        return [each for each in ctx.reachable_members(self.component) if each.host not in self.standby_hosts]

    async def _find_serving(self, ctx: RunContext, members: Sequence[Member]) -> list[Member]:
        """Return the members that get visitors. Of a single instance, that is only its leader."""
        roles = ctx.design.components[self.component].leading.roles
        readings = await observe_members(ctx, tuple(members))
        running = (member for member in members if readings[member].state is not State.DOWN)
        return [member for member in running if not roles or readings[member].role in roles]

    async def before_change(self, ctx: RunContext, member: Member) -> None:
        """Replay the old release on the first server. Comparing two servers would show their differences too."""
        if self.replayer and not self._is_over and member in self._old:
            self._first = member
            self._old.remove(member)
            # After a migration, the pages for which there was time before it are the ones to compare.
            pages = [page for page in self._pages if page in self._before_migration and not self._is_resumed]
            # An interrupted release may have left its own faults on the first server.
            host = (self.interrupted and self._old_host) or member.host
            self._before_change = await self.replayer.replay(ctx, host, pages or self._pages, OLD_LIMIT_S)
            self._broken = self._find_broken_pages()
            if not self._old:
                # No server will run the old release later, when the failures would otherwise be confirmed.
                confirmed = await self.replayer.confirm(ctx, self._broken, member.host, "", self._before_migration)
                self._broken = {page: finding for page, finding in self._broken.items() if finding in confirmed}
            self._changed_s = time.time()

    def _find_broken_pages(self) -> dict[str, Regression]:
        worse = find_worse_pages(self._before_change, self._before_migration, home="") if self._has_migration else {}
        return {page: finding for page, finding in worse.items() if finding.harm is Harm.FAILS}

    async def before_use(self, ctx: RunContext, member: Member) -> None:
        """Replay the new release, if other servers can take the visitors meanwhile."""
        if member == self._first and self._old and not self._is_over:
            await self._judge_replay(ctx, member)

    async def in_use(self, ctx: RunContext, member: Member) -> None:
        """Watch the first server's visitors. If it is the old release that fails, send all of them to this server."""
        if member != self._first or self._is_over:
            return
        self._is_over = True
        members = self._members_in_charge(ctx)
        if not self._old:
            if roles := ctx.design.components[self.component].leading.roles:
                # A single instance has moved to another host, where it may still be starting.
                readings = await wait_for(ctx, members)
                member = next((each for each in members if readings[each].role in roles), member)
            await self._judge_replay(ctx, member)
        if not self.old_code_failure:
            await self._judge_visitors(ctx, member, {each.host for each in members if each not in self._old})
        if self.old_code_failure and self._old:
            ctx.report(f"moving all visitors to the new release on {member.host}")
            await asyncio.gather(*(drain_member(ctx, old_member) for old_member in self._old))

    async def _judge_replay(self, ctx: RunContext, member: Member) -> None:
        assert self.replayer
        replayer, old, old_host = self.replayer, self._before_change, self._old_host
        # The log may be outdated, so it counts only where an old server can confirm what seems worse.
        if old_host:
            old = complete_from_log(old, self._log.earlier, self._pages, member.host)
        new = await replayer.replay(ctx, member.host, [page for page in self._pages if page in old], NEW_LIMIT_S)
        if not new:
            return
        ctx.report(f"replayed {len(new.keys() & self._pages)} of {len(self._pages)} paths on {member.name}")
        if old_host:
            # What the log knows may be gone in both releases, and must not add to the count of lost pages.
            unasked_pages = [page for page in new if page not in self._before_change and not new[page].is_served]
            others = await replayer.replay(ctx, old_host, unasked_pages, NEW_LIMIT_S, asset_limit=0)
            old = {**old, **{page: answer for page, answer in others.items() if answer.is_served or page in old}}
        if self._broken:
            await self._judge_migration(ctx, member, new, old_host)
        if suspects := find_worse_pages(new, old, replayer.home):
            ctx.report("repeating those that seem worse, to rule out chance and cold caches")
            findings = await replayer.confirm(ctx, suspects, member.host, old_host, old)
            if findings and not old_host:
                await self._log.read(ctx)
            if findings := self._excuse_crowd(ctx, findings):
                await self._reject(ctx, member, "the replay", findings)
                return
        if warning := describe_removed_pages(new, old):
            ctx.report(warning)

    async def _judge_migration(self, ctx: RunContext, member: Member, new: Answers, old_host: str) -> None:
        """Look for pages that the old release has failed to serve since the migration."""
        assert self.replayer
        confirm = partial(self.replayer.confirm, ctx, first=self._before_migration)
        failing = {page: finding for page, finding in self._broken.items() if page in new and new[page].has_failed}
        for finding in await confirm(failing, member.host, ""):
            ctx.report(f"since the migration, both releases fail on {finding.route}; a rollback would not help")
        mended = {page: finding for page, finding in self._broken.items() if page in new and new[page].is_served}
        findings = await confirm(mended, old_host, member.host) if old_host else list(mended.values())
        if findings:
            await self._give_up_old_release(ctx, self._old[-1] if self._old else member, findings)

    async def _judge_visitors(self, ctx: RunContext, member: Member, new_hosts: set[str]) -> None:
        log, old_hosts = self._log, {old_member.host for old_member in self._old}
        started_s, polls = time.time(), 0
        while True:
            await log.read(ctx)
            everything, now_s = [*log.earlier, *log.later], time.time()
            new, old = split_by_release(log, new_hosts, old_hosts, started_s)
            control = old if self._old else None
            earlier, migrated = self._list_old_requests()
            if outdated := find_outdated_routes(migrated, new, earlier):
                await self._give_up_old_release(ctx, self._old[0], outdated)
                return
            found = find_regressions(new, control, earlier)
            has_suspicion = bool(found or find_new_failures(migrated, earlier))
            goes_on = needs_more_requests(new, everything, now_s, now_s - started_s, has_suspicion)
            found = found if goes_on else find_regressions(new, control, earlier, is_final=True)
            found = found if goes_on else self._excuse_crowd(ctx, found)
            if findings := [each for each in found if each.is_certain]:
                if self._old:
                    await drain_member(ctx, member)
                await self._reject(ctx, member, "its visitors' requests", findings)
            if not goes_on:
                break
            text = f"watching the visitors of {member.name}: {len(new)} requests in {now_s - started_s:.0f} s"
            ctx.on_event(Event(text, is_progress=polls > 0))
            polls += 1
            await asyncio.sleep(POLL_S)
        if polls and not found:
            ctx.report(f"watched the visitors of {member.name}: {len(new)} requests showed nothing worse")
        for each in found:
            ctx.report(f"too little evidence to stop the release: {each.describe()}")

    def _excuse_crowd(self, ctx: RunContext, findings: list[Regression]) -> list[Regression]:
        """Leave out slowness that a crowd explains. An old server under the same crowd is a fair comparison."""
        others = [finding for finding in findings if finding.harm is not Harm.SLOW]
        if self._old or others == findings or not self._log.is_crowded(time.time()):
            return findings
        ctx.report("a crowd keeps the application busy, so the speed of the release cannot be judged")
        return others

    def _list_old_requests(self) -> tuple[list[Request], list[Request]]:
        """Return what the old release answered before this rollout, and since then if there is a migration."""
        old_hosts = {member.host for member in self._old if self._has_migration}
        earlier = [request for request in self._log.earlier if request.server]
        return earlier, [request for request in self._log.later if request.server in old_hosts]

    async def _reject(self, ctx: RunContext, member: Member, witness: str, findings: Sequence[Regression]) -> None:
        details = await describe_findings(ctx, member, (), self._changed_s, findings)
        message = f"{findings[0].route} {findings[0].harm}\n{witness} showed that the new release is worse:{details}"
        if self.old_code_failure:
            self.own_failure = message
            return
        if self._has_migration and self._old:
            await self._log.read(ctx)
            earlier, migrated = self._list_old_requests()
            # The new release has not shown that it does these any better, so it goes back nevertheless.
            for failure in find_new_failures(migrated, earlier)[:1]:
                self.record_old_code_failure(failure.describe())
                message += f"\nwarning: the old release has failed since the migration, too: {failure.describe()}"
        raise RejectedError(f"{message}\nif that is intended, release it with --skip-judgement")

    async def _give_up_old_release(self, ctx: RunContext, member: Member, findings: Sequence[Regression]) -> None:
        self.old_code_failure = findings[0].describe()
        self.record_old_code_failure(self.old_code_failure)
        details = await describe_findings(ctx, member, (), self.rollout.since_s, findings)
        ctx.report(f"the previous release fails since the migration, so do not roll back to it:{details}")
