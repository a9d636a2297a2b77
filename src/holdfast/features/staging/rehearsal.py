"""Rehearse a release on a staging copy that has no domain, and remove the copy again."""

import asyncio
import time
from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.cli.terminal import confirm, on_interrupt, print_error, say, show
from holdfast.common.errors import KnownError, UsageError
from holdfast.config.fields import duration_seconds
from holdfast.config.load import load, release_of
from holdfast.config.spec import Layer
from holdfast.core.apply.acting import act_on_hosts
from holdfast.core.apply.steps import build_missing_artifacts, release_argument, store_release
from holdfast.core.context import RunContext
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Archive, Once
from holdfast.core.design.design import Design, make_design
from holdfast.core.errors import RunError
from holdfast.core.opening import cluster_of, refuse_during_live_import
from holdfast.core.operation import Action
from holdfast.core.remote_tasks import run_once
from holdfast.engines.app.spec import AppOptions
from holdfast.features.release.replay import Answers, choose_pages, describe_removed_pages, find_worse_pages
from holdfast.features.release.replayer import Replayer, describe_findings
from holdfast.features.release.steps import select_source
from holdfast.features.release.visitors import RequestLog
from holdfast.features.staging.engine.build import find_obstacle
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.steps import format_command, plan_copy, remove_staging
from holdfast.state.releases import Releases

# Nobody waits for a rehearsal as for a release, and the copy is slower than production.
REPLAY_LIMIT_S = 30.0


def rehearse_release(file: Path, app: str, yes: bool) -> None:
    """Try the source directory and its migration on a copy of the data. Raises RunError if that shows a problem."""
    spec = load(file)
    source = select_source(file, spec, app)
    layer, command = spec.layers[source.name], f"release --rehearse{release_argument(spec, source.name)}"
    refuse_during_live_import(spec, layer.name, "a rehearsal")
    if reason := find_obstacle(spec, layer):
        raise UsageError(f"a rehearsal runs on a staging copy, and {reason}")
    if not Releases.beside(file).history(layer.name):
        raise UsageError(f"{layer.name} has no live release to compare with: run holdfast apply")
    # A copy without a domain is what an interrupted rehearsal has left.
    if layer.name in spec.stagings and spec.stagings[layer.name].domain:
        removal = format_command(spec, layer, "remove")
        raise UsageError(f"a rehearsal would replace the staging copy of {layer.name}: run holdfast {removal} first")
    # Making the copy is an apply, which would take the cluster file's other changes to production.
    if layer.name not in spec.stagings and asyncio.run(cluster_of(file, make_design(spec)).plan()).changes:
        raise RunError("there are other changes to make first: run holdfast apply")
    new_source = replace(source, digest=release_of(file, spec, source))
    new_design = make_design(replace(spec, sources={**spec.sources, layer.name: new_source}))
    cluster, operation = plan_copy(file, spec, layer, domain="", command=command)
    confirm(f"Rehearse release {new_source.digest[:12]} on this copy, and then remove the copy?", yes)
    build_missing_artifacts(cluster_of(file, new_design))
    store_release(file, spec, new_source)
    rehearsal = _Rehearsal(layer, cluster.design.spec.stagings[layer.name].host, new_design)
    step = Action(rehearsal.run, "rehearsing on the copy", "production keeps its release and its data")
    hint = f"run holdfast {command} again, or holdfast {format_command(spec, layer, 'remove')}"
    with on_interrupt(hint):
        try:
            asyncio.run(cluster.carry_out(replace(operation, steps=(*operation.steps, step))))
        except KnownError as error:
            if layer.name not in load(file).stagings:
                raise
            print_error(str(error))
            rehearsal.problems.append("it did not come to its end")
        show("\n".join(rehearsal.report))
        remove_staging(file, layer.name, yes=True)
    if rehearsal.problems:
        raise RunError(f"the rehearsal failed: {'; '.join(rehearsal.problems)}. Production is unchanged")
    say(f"the rehearsal found no problem. Next: holdfast release{release_argument(spec, layer.name)}")


@dataclass
class _Rehearsal:
    """The steps on a copy that runs the live release. ``new_design`` has the release that is rehearsed."""

    layer: Layer
    host: str
    new_design: Design
    report: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)

    @property
    def member(self) -> Member:
        return Member(StagingNames(self.layer).member, self.host)

    async def run(self, ctx: RunContext) -> None:
        names, options = StagingNames(self.layer), AppOptions.of(self.layer)
        production = Member(ctx.design.member_name_for(self.layer.name), self.host)
        production_replayer = Replayer.of(ctx.design, production.component)
        assert production_replayer
        replayer, log = production_replayer.on_port(names.port), RequestLog(production.component, time.time())
        await log.read(ctx)
        before = await replayer.replay(ctx, self.host, choose_pages(log.earlier, replayer.home), REPLAY_LIMIT_S)
        served_count = sum(answer.is_served for answer in before.values())
        if not served_count:
            raise RunError("even the live release serves no page on the copy: it has no cache, secrets or internet")
        self.report.append(f"on the copy, the live release serves {served_count} of {len(before)} replayed paths")
        # The archives are unpacked beside the live release, where a later release finds them.
        archives = [part for part in self.new_design.parts[production] if isinstance(part, Archive)]
        await act_on_hosts(ctx, {production: archives})
        await self._run_tool(ctx, "code", archives[-1].path)
        if options.before_release:
            await self._run_tool(ctx, "migrate", str(duration_seconds(options.longest_lock)), options.before_release)
            await self._compare(ctx, replayer, before, "the live release with the new schema")
        await self._run_tool(ctx, "restart")
        await self._compare(ctx, replayer, before, "the new release")

    async def _run_tool(self, ctx: RunContext, *arguments: str) -> None:
        argv = StagingNames(self.layer).tool_command(*arguments)
        await run_once(ctx, self.member, Once(arguments[0], argv, unless=(), mark=()))

    async def _compare(self, ctx: RunContext, replayer: Replayer, before: Answers, subject: str) -> None:
        started_s = time.time()
        answers = await replayer.replay(ctx, self.host, list(before), REPLAY_LIMIT_S)
        if not answers:
            raise RunError(f"{subject} could not be replayed")
        suspects = find_worse_pages(answers, before, replayer.home)
        if findings := await replayer.confirm(ctx, suspects, self.host, "", before):
            unit = f"{StagingNames(self.layer).user}.service"
            self.report.append(
                f"{subject} is worse:{await describe_findings(ctx, self.member, (unit,), started_s, findings)}"
            )
            self.problems.append(f"{subject} is worse")
            return
        self.report.append(f"{subject} is no worse on {len(answers)} paths; forms and logins were not tried")
        if warning := describe_removed_pages(answers, before):
            self.report.append(warning)
