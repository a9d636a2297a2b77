"""Create and remove the staging copy of an application, and promote the copy's code changes to production."""

import asyncio
import json
import re
from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from holdfast.cli.terminal import confirm, on_interrupt, say, show
from holdfast.common.errors import UsageError
from holdfast.config.fields import DOMAIN
from holdfast.config.load import load, private_files, recipe_of, release_of, source_folder
from holdfast.config.sources.recipe import has_same_source
from holdfast.config.spec import ApplicationOptions, Layer, Spec
from holdfast.core.agent import run_data_command
from holdfast.core.apply.steps import perform, release_argument, require_all_hosts
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.restore import LATEST
from holdfast.core.contract.member import Member
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.host_changes.phases import plan_phases
from holdfast.core.host_changes.transition import read_layout
from holdfast.core.opening import authority_file, closing_wire, cluster_of, open_cluster, resolve_application
from holdfast.core.operation import Operation
from holdfast.core.plan.output import plan_lines, step_lines
from holdfast.core.plan.plan import Plan
from holdfast.features.backup.plan import pick_least_busy_host
from holdfast.features.mail.relays import Relays, relay_hosts
from holdfast.features.release.steps import release_source
from holdfast.features.restore.plan import build_dump_commands, find_recovery_targets
from holdfast.features.restore.steps import refuse_target_outside_backups, refuse_unfinished_restore
from holdfast.features.staging import promotion
from holdfast.features.staging.engine import tasks
from holdfast.features.staging.engine.build import find_obstacle, production_domains
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.output import change_lines
from holdfast.features.staging.promotion import Change, Listing
from holdfast.ssh.connection import Wire, single_chunk
from holdfast.state.staging_copies import STAGING_PREFIX, Staging


def create_staging(file: Path, app: str, name: str, yes: bool) -> None:
    """Create or replace an application's staging copy with ``name`` as its domain. Raises UsageError, RunError."""
    spec = load(file)
    layer = spec.layers[resolve_application(file, spec, app)]
    if reason := find_obstacle(spec, layer):
        raise UsageError(reason)
    domain, old_staging = _choose_domain(spec, layer, name), spec.stagings.get(layer.name)
    cluster, operation = plan_copy(file, spec, layer, domain, format_command(spec, layer, "create"))
    if old_staging and old_staging.domain:
        say(f"unpromoted changes on {old_staging.domain} will be lost: holdfast staging status lists them")
    old_ca_certificate = authority_file(file).read_text()
    perform(cluster, operation, yes)
    if authority_file(file).read_text() != old_ca_certificate and not spec.edge.acme:
        say(f"the CA certificate {authority_file(file)} now covers the new name: browsers must import it again")
    say(
        f"done: https://{domain}/ serves the copy, once DNS points there. "
        f"Next: holdfast {format_command(spec, layer, 'login')}"
    )


def plan_copy(file: Path, spec: Spec, layer: Layer, domain: str, command: str) -> tuple[Cluster, Operation]:
    """Return the cluster with a copy of an application, and show the operation that makes it. Raises RunError."""
    requested_at = datetime.now(UTC)
    host, dump_argv = _choose_host_and_dump_command(cluster_of(file, make_design(spec)), layer)
    cluster = _cluster_with_staging(file, spec, layer, Staging(domain, host))
    plan = _plan_and_show(cluster)
    staging_context = cluster.design.contexts[Member(StagingNames(layer).member, host)]
    # This task fills the copy with production's data.
    task = tasks.fill_task(staging_context, dump_argv, requested_at)
    show(step_lines(task))
    return cluster, Operation(command, (task,) if plan.is_empty else (plan, task))


def promote_staging(file: Path, app: str, paths: Sequence[str], yes: bool, timeout_s: float) -> None:
    """Write the copy's changes (all, or those in ``paths``) into the source, and release it. Raises RunError."""
    cluster, layer, staging = open_staging(file, app)
    spec = cluster.design.spec
    source = spec.sources[layer.name]
    folder = source_folder(file, source)
    changes = promotion.list_changes(asyncio.run(fetch_listing(cluster, layer, staging)), paths)
    if paths and not changes:
        raise UsageError(
            f"nothing to promote in {', '.join(paths)}: see holdfast {format_command(spec, layer, 'status')}"
        )
    accepted_changes = [change for change in changes if not change.exclusion_reason]
    show("\n".join(change_lines(changes) or ["the copy has no unpromoted changes"]))
    recipe = recipe_of(file, spec, source)
    has_finish_step = bool(recipe and recipe.finish)
    conflicts = list(promotion.find_conflicts(folder, accepted_changes, private_files(file, spec), has_finish_step))
    if conflicts:
        problem = f"these changes conflict with {source.path}, so nothing was promoted"
        raise RunError("\n  ".join((f"{problem}; list the paths to promote, or create a new copy:", *conflicts)))
    promotion.require_free_space(folder, accepted_changes)
    if not has_same_source(release_of(file, spec, source), source.digest):
        say(f"{source.path} already differs from the live release: those differences will be released too")
    if accepted_changes:
        confirm(f"Write these changes into {source.path}?", yes)
        with on_interrupt(f"run holdfast {format_command(spec, layer, 'promote')} again to continue"):
            asyncio.run(_promote_changes(cluster, layer, staging, accepted_changes, folder))
    release_source(file, layer.name, yes, timeout_s)
    if accepted_changes:
        say(f"To go back: holdfast release rollback{release_argument(spec, layer.name)}")


def remove_staging(file: Path, app: str, yes: bool) -> None:
    """Remove an application's staging copy and all its data, after confirmation. Raises RunError."""
    spec = load(file)
    layer = spec.layers[resolve_application(file, spec, app)]
    cluster = _cluster_with_staging(file, spec, layer, staging=None)
    command = format_command(spec, layer, "remove")
    for name in cluster.vault.unused_secrets(cluster.design):
        if name.startswith(StagingNames(layer).secret_prefix):
            cluster.vault.set_operator_secret(name, "")
    plan = _plan_and_show(cluster)
    confirm(f"Remove the staging copy of {layer.name}, and its unpromoted changes?", yes)
    with on_interrupt(f"run holdfast {command} again to continue"):
        # Stop the copy first, because it would send more mail, and the apply removes its firewall rules early.
        asyncio.run(_run_on_all_hosts(cluster, command, tasks.halt_command(layer)))
        # Dropping the copy's mail fails if its host is gone or was never set up. In that case there is no mail.
        with suppress(RunError):
            asyncio.run(_drop_mail(cluster_of(file, make_design(spec)), StagingNames(layer).layer))
        perform(cluster, Operation(command, (plan,)), yes=True)
        asyncio.run(_run_on_all_hosts(cluster, command, tasks.purge_command(layer)))
    say(f"done: {layer.name} has no staging copy")


def format_command(spec: Spec, layer: Layer, verb: str) -> str:
    """Return a staging command without the program name, adding --app if there are several applications."""
    return f"staging {verb}" + (f" --app {layer.name}" if len(spec.of_kind("app")) > 1 else "")


def _choose_domain(spec: Spec, layer: Layer, name: str) -> str:
    """Return the copy's domain: ``name``, else the existing copy's domain, else a subdomain of production."""
    old_staging, domains = spec.stagings.get(layer.name), ApplicationOptions.of(layer).domains
    default_domain = f"staging.{domains[0].removeprefix('*.').removeprefix('www.')}" if domains else ""
    domain = name.lower() or (old_staging and old_staging.domain) or default_domain
    if not re.fullmatch(DOMAIN, domain) or not re.search("[a-z]", domain):
        reason = f"{name!r} is not a DNS name" if name else f"{layer.name} has no `domains`"
        raise UsageError(f"{reason}: give the copy a domain, as in --name staging.example.org")
    spec_without_copy = replace(
        spec, stagings={key: staging for key, staging in spec.stagings.items() if key != layer.name}
    )
    # The edge rewrites every link that begins with a production domain into a link to the copy. So the copy's own
    # domain must not begin with a production domain.
    is_in_use = domain in (*spec_without_copy.domains, spec.edge.visitor_host_header)
    if is_in_use or domain.startswith(production_domains(spec, layer)):
        raise UsageError(f"{domain} is, or begins with, a domain that production uses: give another --name")
    return domain


def _choose_host_and_dump_command(cluster: Cluster, layer: Layer) -> tuple[str, tuple[str, ...]]:
    """Return the host for the copy, and the command that dumps the database there. Raises RunError."""
    design, old_staging = cluster.design, cluster.design.spec.stagings.get(layer.name)
    readings = asyncio.run(cluster.observe(design.members))
    dump_argv_by_host: dict[str, tuple[str, ...]] = dict.fromkeys(layer.hosts, ())
    # A binding connects the application to one of its database servers. There is none if it has no database.
    if bindings := design.context_of(design.member_name_for(layer.name)).bindings_of(SqlTerms):
        binding = bindings[0]
        engine, database_layer = binding.server.component, design.contexts[binding.server].layer.name
        # A thorough listing makes the leader archive its newest WAL or binlog first.
        repositories = asyncio.run(cluster.backups(thorough=True))
        refuse_target_outside_backups(LATEST, [repo for repo in repositories if repo.database == database_layer])
        target = asyncio.run(find_recovery_targets(cluster, engine, LATEST, readings))[-1]
        refuse_unfinished_restore(target)
        dump_commands = build_dump_commands(design, engine, target, binding.need.account)
        dump_argv_by_host = {host: argv for host, argv in dump_commands.items() if host in layer.hosts}
        if not dump_argv_by_host:
            raise RunError(f"staging needs a host that has both {layer.name} and {database_layer}, and there is none")
    if old_staging and old_staging.host in layer.hosts and old_staging.host not in dump_argv_by_host:
        raise RunError(
            f"the copy's host {old_staging.host} no longer runs the database: run holdfast staging remove first"
        )
    # An existing copy stays on its host.
    if old_staging and old_staging.host in dump_argv_by_host:
        return old_staging.host, dump_argv_by_host[old_staging.host]
    host = pick_least_busy_host(design, dump_argv_by_host, readings)
    return host, dump_argv_by_host[host]


def _cluster_with_staging(file: Path, spec: Spec, layer: Layer, staging: Staging | None) -> Cluster:
    """Return the cluster with the given staging copy, or without a copy if ``staging`` is None.

    The copy is recorded in the vault, but the vault is saved only when a change to the servers begins.
    """
    copies_by_layer = {**spec.stagings, layer.name: staging}
    stagings = {name: copy for name, copy in copies_by_layer.items() if copy is not None}
    cluster = cluster_of(file, make_design(replace(spec, stagings=stagings)))
    cluster.vault.set_operator_secret(STAGING_PREFIX + layer.name, staging.vault_text if staging else "")
    return cluster


def _plan_and_show(cluster: Cluster) -> Plan:
    """Make and show the plan. Raises RunError if it could affect customers, which staging must never do."""
    if cluster.vault.is_new:
        raise RunError("this folder has no cluster state: run holdfast apply, or holdfast join")
    plan, components = asyncio.run(cluster.plan()), cluster.design.components
    require_all_hosts(plan, "nothing was changed")
    # The action "-" is a removal. A component is vital if customers depend on it.
    interrupted_members = {change.member for change in plan.changes if change.is_intrusive and change.action != "-"}
    vital_components = {name for name, component in components.items() if component.vital}
    vital_members = sorted(member.name for member in interrupted_members if member.component in vital_components)
    # A mail relay may join or leave together with the copy. If any other member joins or leaves, the cluster file has
    # been edited.
    if vital_members or (plan.moves and _has_other_member_changes(cluster)):
        raise RunError(
            f"there are other changes to make first ({', '.join(vital_members) or 'hosts'}): run holdfast apply"
        )
    if not plan.is_empty:
        show(plan_lines(plan, diffs=False))
    return plan


def _has_other_member_changes(cluster: Cluster) -> bool:
    """Return whether members would join or leave even without a change to any staging copy."""
    layout = read_layout(cluster.vault.path.parent)
    return bool(layout and plan_phases(layout, make_design(load(cluster.file)), frozenset()))


def open_staging(file: Path, app: str) -> tuple[Cluster, Layer, Staging]:
    """Return the cluster, the selected application, and its staging copy. Raises UsageError if it has no copy."""
    cluster = open_cluster(file)
    spec = cluster.design.spec
    layer = spec.layers[resolve_application(file, spec, app)]
    if layer.name not in spec.stagings or not cluster.design.members_of(StagingNames(layer).member):
        raise UsageError(
            f"{layer.name} has no staging copy: holdfast {format_command(spec, layer, 'create')} makes one"
        )
    if not spec.stagings[layer.name].domain:
        removal = format_command(spec, layer, "remove")
        raise UsageError(
            f"the copy of {layer.name} belongs to a rehearsal; if that was interrupted: holdfast {removal}"
        )
    return cluster, layer, spec.stagings[layer.name]


async def _run_staging_tool(wire: Wire, layer: Layer, verb: str, stdin: bytes = b"") -> str:
    result = await run_data_command(wire, StagingNames(layer).tool_command(verb), stdin.decode())
    if result.exit_code:
        raise RunError(f"the copy of {layer.name}: {result.stderr.strip() or 'no answer'}")
    return result.stdout


async def fetch_listing(cluster: Cluster, layer: Layer, staging: Staging) -> Listing:
    """Return the copy's files as they are now, and as they were when it was created or last promoted.

    Raises RunError if the copy is empty.
    """
    async with closing_wire(await cluster.connect(staging.host)) as wire:
        listing = promotion.read_listing(await _run_staging_tool(wire, layer, "list"))
    if not listing.baseline:
        raise RunError(f"the copy is empty: holdfast {format_command(cluster.design.spec, layer, 'create')} fills it")
    return listing


async def _promote_changes(
    cluster: Cluster, layer: Layer, staging: Staging, changes: Sequence[Change], source: Path
) -> None:
    """Fetch all changes, write them into the source directory, and then mark them as promoted on the copy."""
    changes_to_fetch = [change for change in changes if change.new_digest]
    request = json.dumps([change.name for change in changes_to_fetch]).encode()
    async with closing_wire(await cluster.connect(staging.host)) as wire:
        with TemporaryDirectory(dir=cluster.vault.path.parent) as folder:
            async with aclosing(wire.lines(StagingNames(layer).tool_command("send"), single_chunk(request))) as lines:
                await promotion.receive(lines, changes_to_fetch, Path(folder))
            # The files are written in a thread, so that the event loop keeps the connection alive.
            await asyncio.to_thread(promotion.apply_changes, source, changes, Path(folder))
        await _run_staging_tool(wire, layer, "note", promotion.encode_promoted(changes))


async def _drop_mail(cluster: Cluster, staging_layer: str) -> None:
    async with cluster.require_fleet() as fleet:
        relays = Relays(relay_hosts(cluster.design), fleet)
        mails = [(host, mail) for host, mail in await relays.list_queued() if mail.application == staging_layer]
        await relays.run_on_mails("drop", mails)


async def _run_on_all_hosts(cluster: Cluster, command: str, argv: tuple[str, ...]) -> None:
    """Run ``argv`` on every host. ``command`` is the Holdfast command for which the cluster's lock is taken.

    All hosts are included because an interrupted removal may already have deleted the record of the copy's host.
    """
    async with cluster.hold_lock(command) as fleet:
        results = await asyncio.gather(*(run_data_command(wire, argv) for wire in fleet.wires.values()))
        for host, result in zip(fleet.wires, results, strict=True):
            if result.exit_code:
                raise RunError(f"{host}: {' '.join(argv)}: {(result.stderr or result.stdout).strip()}")
