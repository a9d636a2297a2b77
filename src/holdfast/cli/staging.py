"""The verbs of staging: a copy of an application with its real data, and the way from there to a release."""

import asyncio
import json
import re
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer

from holdfast.cli.changes import perform, require_all_hosts
from holdfast.cli.common import (
    CLUSTER_FILE,
    AppOption,
    FileOption,
    TimeoutOption,
    application,
    authority_file,
    cluster_of,
    open_cluster,
    release_word,
)
from holdfast.cli.release import release_source
from holdfast.cli.restore import refuse_unfinished, refuse_unreachable
from holdfast.cli.run import run_as
from holdfast.cli.terminal import Format, OutputOption, YesOption, confirm, emit, say, show, under_way
from holdfast.components.staging import tasks
from holdfast.components.staging.build import obstacle, originals
from holdfast.components.staging.names import Names
from holdfast.design.design import make_design
from holdfast.design.load import load, private_files, recipe_of, release_of
from holdfast.design.transition import phases_of
from holdfast.model.errors import UsageError
from holdfast.model.fields import DOMAIN
from holdfast.model.member import Member
from holdfast.model.restore import LATEST
from holdfast.model.spec import Layer, SiteOptions, Spec
from holdfast.model.sql import SqlTerms
from holdfast.model.staging import STAGED, VISITOR, Staging
from holdfast.moving import promotion
from holdfast.moving.promotion import Change, Listing
from holdfast.runner import gate
from holdfast.runner.agent import run_data_command
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.mail import Relays, relay_hosts
from holdfast.runner.operation import Operation, dumps, least_busy
from holdfast.runner.plan import Plan
from holdfast.runner.transition import read_layout
from holdfast.views.changes import plan_lines, step_lines
from holdfast.views.staging import change_lines
from holdfast.wire.base import Wire, once


def staging_create(
    name: Annotated[str, typer.Option("--name", help="Its DNS name; by default staging. before the domain.")] = "",
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Make a copy of an application on one server: the live release, the files, and the database from the backups.

    It is behind a password, its mail is caught, its jobs rest, and its code is writable. An earlier copy is replaced.
    """
    asked, spec = datetime.now(UTC), load(file)
    site = spec.layers[application(file, spec, app)]
    if why := obstacle(spec, site):
        raise UsageError(why)
    domain, former = _domain(spec, site, name), spec.stagings.get(site.name)
    host, dump = _host_and_dump(cluster_of(file, make_design(spec)), site)
    cluster = _with(file, spec, site, Staging(domain, host))
    plan = _plan(cluster)
    task = tasks.fill(cluster.design.contexts[Member(Names(site).member, host)], dump, asked)
    show(step_lines(task))
    if former:
        say(f"all that was changed on {former.domain} and not promoted is lost: holdfast staging status lists it")
    trusted = authority_file(file).read_text()
    perform(cluster, Operation(_verb(spec, site, "create"), (task,) if plan.empty else (plan, task)), yes)
    if authority_file(file).read_text() != trusted and not spec.entry.acme:
        say(f"{authority_file(file)} covers the new name now: whoever has imported it must import it again")
    say(f"done: https://{domain}/ is the copy, once DNS leads there. Next: holdfast {_verb(spec, site, 'login')}")


def staging_login(app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Print the address of the copy, and the user and password that its visitors need."""
    cluster, site, staging = _open(file, app)
    password = cluster.vault.values_for(cluster.design, datetime.now(UTC))[Names(site).password]
    show(f"https://{staging.domain}/  user {VISITOR}, password {password}")


def staging_status(app: AppOption = "", file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Show how old the copy's data are, and which files of its code have changed."""
    cluster, site, staging = _open(file, app)
    member = Member(Names(site).member, staging.host)
    listing = asyncio.run(_listing(cluster, site, staging))
    made_s = float(asyncio.run(cluster.observe((member,)))[member].facts.get("made", 0))
    made, changes = datetime.fromtimestamp(made_s, UTC), promotion.changes(listing)
    data = {"schema_version": 1, "domain": staging.domain, "host": staging.host, "made": made.isoformat()}
    listed = [{"name": each.name, "kind": each.kind, "left_out": each.left_out} for each in changes]
    head = f"https://{staging.domain}/ on {staging.host}, with the data of {made.astimezone():%Y-%m-%d %H:%M %Z}"
    stopped = [f"it is stopped: {listing.why}"] if listing.why else []
    lines = (head, *stopped, *(change_lines(changes) or ["its code has not changed since it was made or promoted"]))
    emit(output, data | {"stopped": listing.why, "changes": listed}, "\n".join(lines))


def staging_update(
    plugins: Annotated[list[str] | None, typer.Argument(help="Install or update only these plugins.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Update WordPress, its plugins and its themes on the copy."""
    cluster, site, _ = _open(file, app)
    if not (words := tasks.update(site, tuple(plugins or ()))):
        raise UsageError(f"{site.name} is no PHP site: run its own updater with holdfast staging run")
    if code := asyncio.run(run_as(cluster, Names(site).member, words)):
        raise typer.Exit(code)
    say(f"Try the copy. Next: holdfast {_verb(cluster.design.spec, site, 'promote')}")


def staging_run(
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Run a command with the copy's files, environment and user. Its output and exit code are the command's."""
    cluster, site, _ = _open(file, app)
    raise typer.Exit(asyncio.run(run_as(cluster, Names(site).member, tuple(command))))


def staging_promote(
    paths: Annotated[list[str] | None, typer.Argument(help="Only these files or folders of the source.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
) -> None:
    """Put the code that was changed on the copy into your source directory, and release that.

    The copy's database and uploads stay where they are. Hidden files and links are left out.
    """
    cluster, site, staging = _open(file, app)
    spec = cluster.design.spec
    source = spec.sources[site.name]
    folder = (file.resolve().parent / source.path).resolve()
    changes = promotion.changes(asyncio.run(_listing(cluster, site, staging)), paths or ())
    if paths and not changes:
        raise UsageError(f"nothing to promote in {', '.join(paths)}: see holdfast {_verb(spec, site, 'status')}")
    wanted = [each for each in changes if not each.left_out]
    show("\n".join(change_lines(changes) or ["the copy has no changes that are not promoted"]))
    recipe = recipe_of(file, spec, source)
    if found := [*promotion.conflicts(folder, wanted, private_files(file, spec), bool(recipe and recipe.finish))]:
        way = "name the paths that you want, or make a new copy"
        raise RunError(
            "\n  ".join((f"these changes do not fit {source.path}, so nothing was promoted; {way}:", *found))
        )
    promotion.require_room(folder, wanted)
    if release_of(file, spec, source) != source.digest:
        say(f"{source.path} differs from the live release already: those changes are released, too")
    if wanted:
        confirm(f"Write these changes into {source.path}?", yes)
        with under_way(f"run holdfast {_verb(spec, site, 'promote')} again to continue"):
            asyncio.run(_take(cluster, site, staging, wanted, folder))
    release_source(file, site.name, yes, timeout_s)
    if wanted:
        say(f"To go back: holdfast release rollback{release_word(spec, site.name)}")


def staging_remove(app: AppOption = "", file: FileOption = CLUSTER_FILE, yes: YesOption = False) -> None:
    """Remove the copy, with its code, files, database, caught mail, user and passwords."""
    spec = load(file)
    site = spec.layers[application(file, spec, app)]
    cluster, command = _with(file, spec, site, None), _verb(spec, site, "remove")
    for name in cluster.vault.unused(cluster.design):
        if name.startswith(Names(site).secrets):
            cluster.vault.give(name, "")
    plan = _plan(cluster)
    confirm(f"Remove the staging copy of {site.name}, and all that was not promoted?", yes)
    with under_way(f"run holdfast {command} again to continue"):
        # First, as an apply drops its rules from the firewall long before it stops its units.
        asyncio.run(_on_all_hosts(cluster, command, tasks.halt(site)))
        # There is no relay if the copy's host is gone, or was never set up.
        with suppress(RunError):
            asyncio.run(_drop_mail(cluster_of(file, make_design(spec)), site))
        perform(cluster, Operation(command, (plan,)), yes=True)
        asyncio.run(_on_all_hosts(cluster, command, tasks.purge(site)))
    say(f"done: {site.name} has no staging copy")


def _verb(spec: Spec, site: Layer, verb: str) -> str:
    return f"staging {verb}" + (f" --app {site.name}" if len(spec.of_kind("app")) > 1 else "")


def _domain(spec: Spec, site: Layer, name: str) -> str:
    """Return the name of a copy: the given one, the one that it has, or one below the application's domain."""
    former, own = spec.stagings.get(site.name), SiteOptions.of(site).domains
    usual = f"staging.{own[0].removeprefix('*.').removeprefix('www.')}" if own else ""
    domain = name.lower() or (former.domain if former else usual)
    if not re.fullmatch(DOMAIN, domain) or not re.search("[a-z]", domain):
        why = f"{name!r} is no DNS name" if name else f"{site.name} has no domains"
        raise UsageError(f"{why}: name the copy, as in --name staging.example.org")
    others = replace(spec, stagings={key: each for key, each in spec.stagings.items() if key != site.name})
    # The edge turns links to production into links to the copy, by how they begin.
    if domain in (*others.domains, spec.entry.visited_as) or domain.startswith(originals(spec, site)):
        raise UsageError(f"{domain} is, or begins with, a name of production: give another --name")
    return domain


def _host_and_dump(cluster: Cluster, site: Layer) -> tuple[str, tuple[str, ...]]:
    """Return where a copy is made, and the command that prints its database there. Raises RunError."""
    design, former = cluster.design, cluster.design.spec.stagings.get(site.name)
    readings = asyncio.run(cluster.observe(design.members))
    able: dict[str, tuple[str, ...]] = dict.fromkeys(site.hosts, ())
    for each in design.contexts[design.of(design.serving(site.name))[0]].bound(SqlTerms)[:1]:
        engine, layer = each.server.component, design.contexts[each.server].layer.name
        # The leader archives its newest WAL or binlog first.
        refuse_unreachable(LATEST, [one for one in asyncio.run(cluster.backups(True)) if one.database == layer])
        target = asyncio.run(cluster.search(engine, LATEST, readings))[-1]
        refuse_unfinished(target)
        able = {host: argv for host, argv in dumps(design, engine, target, each.need.account).items() if host in able}
        if not able:
            raise RunError(f"staging needs a host that has both {site.name} and {layer}, and there is none")
    if former and former.host in site.hosts and former.host not in able:
        raise RunError(f"{former.host} has the copy, but no database any more: run holdfast staging remove first")
    host = former.host if former and former.host in able else least_busy(design, able, readings)
    return host, able[host]


def _with(file: Path, spec: Spec, site: Layer, staging: Staging | None) -> Cluster:
    """Return the cluster with that copy of an application, or none. Its vault is saved when a change begins."""
    stagings = {name: each for name, each in {**spec.stagings, site.name: staging}.items() if each}
    cluster = cluster_of(file, make_design(replace(spec, stagings=stagings)))
    cluster.vault.give(STAGED + site.name, staging.noted if staging else "")
    return cluster


def _plan(cluster: Cluster) -> Plan:
    """Show what has to change. Raises RunError if customers could notice it: that is not for staging to do."""
    if cluster.vault.is_new:
        raise RunError("this folder knows no running cluster: holdfast apply, or holdfast join")
    plan, engines = asyncio.run(cluster.plan()), cluster.design.components
    require_all_hosts(plan, "nothing was changed")
    late = {each.member for each in plan.changes if each.is_intrusive and each.action != "-"}
    others = sorted(each.name for each in late if each.component in engines and engines[each.component].vital)
    # A mail relay may come or go with the copy. Any other move is the file's.
    if others or (plan.moves and _has_moves(cluster)):
        raise RunError(f"there are other changes to make first ({', '.join(others) or 'hosts'}): holdfast apply")
    if not plan.empty:
        show(plan_lines(plan, diffs=False))
    return plan


def _has_moves(cluster: Cluster) -> bool:
    """Tell whether members are to join or leave even if no copy changes."""
    now = read_layout(cluster.vault.path.parent)
    return bool(now and phases_of(now, make_design(load(cluster.file)), frozenset()))


def _open(file: Path, app: str) -> tuple[Cluster, Layer, Staging]:
    """Return the cluster, the application that is meant, and its copy. Raises UsageError when it has none."""
    cluster = open_cluster(file)
    spec = cluster.design.spec
    site = spec.layers[application(file, spec, app)]
    if site.name not in spec.stagings or not cluster.design.of(Names(site).member):
        raise UsageError(f"{site.name} has no staging copy: holdfast {_verb(spec, site, 'create')} makes one")
    return cluster, site, spec.stagings[site.name]


async def _ask(wire: Wire, site: Layer, verb: str, stdin: bytes = b"") -> str:
    done = await run_data_command(wire, Names(site).tool(verb), stdin.decode())
    if done.exit_code:
        raise RunError(f"the copy of {site.name}: {done.stderr.strip() or 'no answer'}")
    return done.stdout


async def _listing(cluster: Cluster, site: Layer, staging: Staging) -> Listing:
    wire = await cluster.connect(staging.host)
    try:
        listing = promotion.read_listing(await _ask(wire, site, "list"))
    finally:
        await wire.close()
    if not listing.before:
        raise RunError(f"the copy is empty: holdfast {_verb(cluster.design.spec, site, 'create')} fills it")
    return listing


async def _take(cluster: Cluster, site: Layer, staging: Staging, wanted: Sequence[Change], source: Path) -> None:
    """Fetch all changes, then write them into the source directory, then have the copy forget them."""
    wire, fetched = await cluster.connect(staging.host), [each for each in wanted if each.now]
    lines = wire.lines(Names(site).tool("send"), once(json.dumps([each.name for each in fetched]).encode()))
    try:
        with TemporaryDirectory(dir=cluster.vault.path.parent) as folder:
            async with aclosing(lines):
                await promotion.receive(lines, fetched, Path(folder))
            # The connection must be kept alive meanwhile.
            await asyncio.to_thread(promotion.put, source, wanted, Path(folder))
        await _ask(wire, site, "note", promotion.noted(wanted))
    finally:
        await wire.close()


async def _drop_mail(cluster: Cluster, site: Layer) -> None:
    async with cluster.reachable() as fleet:
        relays = Relays(relay_hosts(cluster.design), fleet)
        await relays.act("drop", [each for each in await relays.queued() if each[1].application == Names(site).layer])


async def _on_all_hosts(cluster: Cluster, command: str, argv: tuple[str, ...]) -> None:
    """After an interruption nobody knows which one had the copy."""
    async with cluster.undisturbed(command) as fleet:
        results = await asyncio.gather(*(run_data_command(wire, argv) for wire in fleet.wires.values()))
        for host, result in zip(fleet.wires, results, strict=True):
            if result.exit_code:
                raise RunError(f"{host}: {' '.join(argv)}: {(result.stderr or result.stdout).strip()}")
