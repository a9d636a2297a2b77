"""The contract between the core and a component: everything that an engine's folder can export.

A *member* is one component on one host, and a *reading* is the result of its health checks. An *apply* is a run of
`holdfast apply`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from holdfast.common.debian import Debian
from holdfast.common.finding import Finding
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.mail import MailRoute
from holdfast.config.sources.recipe import Recipe
from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Host, Layer, Options, Problem, Spec
from holdfast.core.contract.context import Context, Declaration, Drain, Neighbour
from holdfast.core.contract.hooks.activity import ActivityProbe
from holdfast.core.contract.hooks.alerts import AlertCommands
from holdfast.core.contract.hooks.backups import InspectableCopy, Inventory, StateCopy
from holdfast.core.contract.hooks.diagnosis import Symptom
from holdfast.core.contract.hooks.faults import Fault, Milestone
from holdfast.core.contract.hooks.guarantees import Guarantees
from holdfast.core.contract.hooks.history import History
from holdfast.core.contract.hooks.inspection import Inspection
from holdfast.core.contract.hooks.logs import LogSearch
from holdfast.core.contract.hooks.monitoring import WebConsole
from holdfast.core.contract.hooks.restore import PreparedReleasesQuery, RecoveryTarget, TargetSearch
from holdfast.core.contract.hooks.site_state import Term
from holdfast.core.contract.hooks.stores import Store
from holdfast.core.contract.hooks.survivor import Survival
from holdfast.core.contract.member import Member
from holdfast.core.contract.outage import Loss, Outage, outage_if_all_fail
from holdfast.core.contract.parts import Part
from holdfast.core.contract.probes import Call, Probe, Reading, Watch
from holdfast.core.contract.task import Task

HostCommand = Callable[[Context, Host], tuple[str, ...]]
_DEFAULT_OUTAGE_RULE = outage_if_all_fail("it is unavailable")


@dataclass(frozen=True, slots=True)
class Rules:
    """Engine-specific rules and facts about a spec, for `holdfast check`.

    - ``check``: returns the errors in a layer.
    - ``check_references``: returns the errors in references to secrets. Only `holdfast check` and plans fail
      on them, because `holdfast secret set` and `holdfast join` must work while a secret is missing.
    - ``refusals``: returns the risks that the file must accept. Only `holdfast check` and plans fail on them, so a
      running cluster can still be inspected and restored.
    - ``weaknesses``: returns the findings in a layer that has no errors.
    - ``new_defaults``: returns the changed defaults that apply to a layer of a cluster of an earlier version.
    - ``outage``: returns the effect on customers when several members fail at once, given how the engine fails over.
    - ``files``: the user's small text files, such as certificates, as option → path. Their contents are not part of
      the design.
    - ``check_files``: validates the contents of those files, which it gets as option → text.
    - ``dropped_in_lab``: the options that `holdfast lab copy` omits, because they refer to services outside the lab
      or apply only to real servers.
    - ``dropped_on_survivor``: the options that `holdfast restore --survivor` removes, as they need several hosts.
    - ``guarantees``: a database's guarantees, from which `engines/database/rules.py` derives its findings.
    """

    check: Callable[[Spec, Layer], Iterable[Problem]] = lambda _spec, _layer: ()
    check_references: Callable[[Context], Iterable[Problem]] = lambda _context: ()
    refusals: Callable[[Spec, Layer], Iterable[Problem]] = lambda _spec, _layer: ()
    weaknesses: Callable[[Spec, Layer], Iterable[Finding]] = lambda _spec, _layer: ()
    new_defaults: Callable[[Spec, Layer], Iterable[NewDefault]] = lambda _spec, _layer: ()
    outage: Callable[[Context, Loss], Outage] = _DEFAULT_OUTAGE_RULE
    files: Callable[[Layer], Mapping[str, str]] = lambda _layer: {}
    check_files: Callable[[Spec, Layer, Mapping[str, str], datetime], tuple[Problem | Finding, ...]] = (
        lambda _spec, _layer, _texts, _now: ()
    )
    dropped_in_lab: tuple[str, ...] = ()
    dropped_on_survivor: tuple[str, ...] = ()
    guarantees: Callable[[Spec, Layer], Guarantees] | None = None


@dataclass(frozen=True, slots=True)
class Leading:
    """The rules of an engine that has a leader. An apply changes the leader last, after a switchover.

    - ``roles``: the roles that the leader's readings report.
    - ``standby_roles``: the roles of the members that the leader relies on. After interrupting one member, an apply
      waits until the number of members in these roles has recovered, and only then interrupts the next.
    - ``switchover``: the task that moves the leadership from a member to the given host, or to any host for "".
    - ``describe_cost``: given the context of an application, what a switchover costs it if it has no retry code.
    - ``in_place_reason``: given the diffs of the leader's files, the reason to restart the leader without a
      switchover; "" if there is none.
    - ``violations``: unsafe states of the group as a whole, such as two leaders. The console calls it too, so it
      belongs in ``readings.py``, and uses only roles and `COMPARED_FACTS`.
    - ``irreplaceable_reason``: given the readings of all other members, the reason why a member cannot be replaced
      by an empty one now (the quorum or the last copy of the data would be lost); "" if it can.
    - ``begin_term``: the command that tells one host which of two sites takes writes from now on; see `Term`.
    - ``open_gate``: the command that lets a host serve without waiting for other hosts to confirm that its site is in
      charge. It is run when the other site is removed from the cluster.
    - ``applies_to``: whether a layer has a leader. A layer without one gets an empty `Leading` instead.

    With two sites, ``violations`` and ``irreplaceable_reason`` receive the members of one site.
    """

    roles: tuple[str, ...] = ()
    standby_roles: tuple[str, ...] = ()
    switchover: Callable[[Context, str], Task] | None = None
    describe_cost: Callable[[Context], str] | None = None
    in_place_reason: Callable[[str], str] = lambda _diffs: ""
    violations: Callable[[Mapping[Member, Reading]], tuple[str, ...]] | None = None
    irreplaceable_reason: Callable[[Mapping[Member, Reading]], str] = lambda _others: ""
    begin_term: Callable[[Term], tuple[str, ...]] | None = None
    open_gate: tuple[str, ...] = ()
    applies_to: Callable[[Layer], bool] = lambda _layer: True


@dataclass(frozen=True, slots=True)
class Membership:
    """How members are added and removed while the others serve: `holdfast apply`, `holdfast remove`.

    - ``data_folders``: a member's data folders. They are kept when the member leaves.
    - ``stores``: the places in which an application keeps its data. A plan that loses sight of one is refused.
    - ``disposable_folders``: folders that are deleted when the member leaves, because they are useless outside the
      group and would prevent it from joining again.
    - ``replicated``: whether members copy their data from each other. If so, they join and leave one at a time,
      while all others are healthy.
    - ``archives``: the hosts and off-site storages that hold the engine's `History`: its backups, logs or metrics.
    - ``history``: the files that are copied when that history moves to a new host.
    - ``prepare_to_shrink``: the idempotent command that a staying member runs before others leave; () for none. It
      gets the member's context as it will be afterwards.
    - ``expel(context, host)``: the idempotent command by which a member removes a host from the group.
    - ``forget(context, host)``: the idempotent command by which a member stops fencing or blocking a host that has
      been removed. The command must work even if the member is stopped.
    - ``rebuild``: the idempotent command by which a non-leader quarantines its data and gets a copy from the others.
      The command may exit before the copy is complete, provided that the member is not reported healthy until then.
      The command is empty for a member that only votes.
    - ``survive``: how the last remaining member continues alone; None if it only needs a new configuration for that.
    - ``leaves_first``: whether the member stops before the other members of its host, because it directs visitors to
      that host.
    - ``forget_sites``: the idempotent command that removes the traces of a second site from the member's data.
    """

    data_folders: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    stores: Callable[[Context], Iterable[Store]] = lambda _context: ()
    disposable_folders: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    replicated: bool = False
    archives: Callable[[Spec, Layer], tuple[str, ...]] = lambda _spec, _layer: ()
    history: Callable[[Context], History | None] = lambda _context: None
    prepare_to_shrink: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    expel: HostCommand | None = None
    forget: HostCommand | None = None
    rebuild: Callable[[Context], tuple[str, ...]] | None = None
    survive: Callable[[Context], Survival] | None = None
    leaves_first: bool = False
    forget_sites: Callable[[Context], tuple[str, ...]] = lambda _context: ()


@dataclass(frozen=True, slots=True)
class Releases:
    """How the user's application directory becomes a release: `holdfast release`, `holdfast app run`.

    - ``source``: the path of that directory; "" if the layer has none.
    - ``recipe``: the build recipe, given a function that reads the directory's files; None if no build is needed.
    - ``prepared_query``: the query for the releases whose migrations have run on the application's data.
    - ``command``: wraps a command so that it runs as the member would run it.
    - ``host_command``: wraps a command whose program is installed on the host, so that it works on the member's
      files. It is needed if the member cannot see the host's programs, as in a container.
    - ``weaknesses``: findings in the files of the directory.
    - ``refusals``: the reasons not to deploy the layer with those files.
    - ``purge_cache``: the command that deletes the pages cached by the previous release; () for none.
    - ``build_rules``: the firewall's rules for a layer's builds, as the nftables table `BUILD_TABLE`.
    """

    source: Callable[[Layer], str] = lambda _layer: ""
    recipe: Callable[[Layer, Debian, Callable[[str], str]], Recipe | None] = lambda _layer, _debian, _read: None
    prepared_query: Callable[[Context], PreparedReleasesQuery | None] | None = None
    command: Callable[[Context, tuple[str, ...]], tuple[str, ...]] | None = None
    host_command: Callable[[Context, tuple[str, ...]], tuple[str, ...]] | None = None
    weaknesses: Callable[[Spec, Layer, Tree], Iterable[Finding]] = lambda _spec, _layer, _tree: ()
    refusals: Callable[[Spec, Layer, Tree], Iterable[Problem]] = lambda _spec, _layer, _tree: ()
    purge_cache: Callable[[Layer], tuple[str, ...]] = lambda _layer: ()
    build_rules: Callable[[Context, str], str | None] | None = None


@dataclass(frozen=True, slots=True)
class BackupTasks:
    """The operations of a backup engine: `holdfast backup`, `holdfast restore`.

    - ``inventory(context, thorough, folder)``: lists the repositories that a member can reach. For the last two
      arguments, see `listing_options`.
    - ``back_up(contexts, requested_at)``: the tasks, if any, that make backups now. ``contexts`` omits the hosts that
      the operator has excluded. It lists first the members that are least suited as a source, such as the leader.
    - ``test_restore(context, requested_at)``: the task that runs a restore test on this host.
    - ``start_due``: the command that starts any backups that are due, ahead of their timer and in the background.
    - ``open_copy(context, database, target, requested_at)``: a copy to inspect, restored to the recovery ``target``.
    - ``restore_part(context, database, target, part, requested_at)``: restores one table or database into the
      running server. For ``part``, see `partial_restore_task`.
    - ``dump(context, database, target, name)``: the command that restores a copy, and prints its database ``name``
      as SQL.
    - ``restore_files(context, layer, target, only_missing, requested_at)``: restores an application's files.
    - ``state_copies``: the off-site copies of the cluster's state (its vault and releases).
    - ``storage_keys``: the folder with a member's credentials for off-site storages, in files named NUMBER.OPTION.

    The argument ``database`` names a whole database server, as in `Member.component`.

    The functions that take a single context return None if that member has nothing to do.
    """

    inventory: Callable[[Context, bool, str], Inventory] | None = None
    back_up: Callable[[tuple[Context, ...], datetime], tuple[Task, ...]] | None = None
    test_restore: Callable[[Context, datetime], Task | None] | None = None
    start_due: Callable[[Context], tuple[str, ...] | None] | None = None
    open_copy: Callable[[Context, str, tuple[str, ...], datetime], InspectableCopy | None] | None = None
    restore_part: Callable[[Context, str, tuple[str, ...], tuple[str, ...], datetime], Task | None] | None = None
    dump: Callable[[Context, str, tuple[str, ...], str], tuple[str, ...] | None] | None = None
    restore_files: Callable[[Context, str, str, bool, datetime], Task | None] | None = None
    state_copies: Callable[[Spec, Layer], tuple[StateCopy, ...]] = lambda _spec, _layer: ()
    storage_keys: Callable[[Context], str | None] | None = None


@dataclass(frozen=True, slots=True)
class Recovery:
    """Point-in-time recovery of all members: `holdfast restore`.

    - ``search(context, target_text)``: the search for the recovery target that the operator has named.
    - ``restore(contexts, readings, target)``: the tasks that restore the members to that target.
    - ``has_database(context, name)``: a command that succeeds if a restore of only this database would leave the
      present one in use.
    """

    search: Callable[[Context, str], TargetSearch]
    restore: Callable[[tuple[Context, ...], Mapping[Member, Reading], RecoveryTarget], tuple[Task, ...]]
    has_database: Callable[[Context, str], tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Drills:
    """An engine's support for drills.

    - ``faults``: engine-specific faults, given the contexts of all members.
    - ``watches``: checks of the roles that at most one member may hold. They run several times a second.
    - ``milestones``: the journal messages that mark the steps of a failover.
    """

    faults: Callable[[tuple[Context, ...]], tuple[Fault, ...]] = lambda _contexts: ()
    watches: Callable[[Context], tuple[Watch, ...]] = lambda _context: ()
    milestones: tuple[Milestone, ...] = ()


@dataclass(frozen=True, slots=True)
class Diagnostics:
    """An engine's help in explaining an outage or a slow cluster: `holdfast diagnose`, `holdfast drill load`.

    - ``symptoms``: the meaning of the engine's journal lines.
    - ``inspections(context)``: the measurements that show whether this member is delaying requests.
    - ``traffic(context, sample_bytes)``: the call that counts the requests in an edge's log; see
      `core/contract/hooks/traffic.py`.
    - ``requests(context, application, position)``: the call that lists the newest requests in an edge's log. It
      answers ``now_s``, the fields of each `Request`, and the ``position`` at which the next call goes on.
    - ``mail_routes(context)``: the mail servers that the member connects to; `holdfast check servers` tries them.
    - ``log_files(context)``: glob patterns of the member's logs that are not in the journal.
    - ``activity(context, seconds)``: the probe that samples what the engine's sessions are doing.
    - ``migration_stall(context, database)``: a probe that estimates how long a migration of that database would stop
      all writes. Its collector must be `probes.command`. None if the engine's schema changes do not stop all writes.
    - ``explain_failure(context, lines)``: the likely cause of a failed start and its remedy, given the last output.
    - ``failure_evidence(context)``: a command that prints further lines for ``explain_failure``; () for none.
    """

    symptoms: tuple[Symptom, ...] = ()
    inspections: Callable[[Context], tuple[Inspection, ...]] = lambda context: ()
    mail_routes: Callable[[Context], tuple[MailRoute, ...]] | None = None
    traffic: Callable[[Context, int], Call] | None = None
    requests: Callable[[Context, str, tuple[int, ...]], Call] | None = None
    log_files: Callable[[Context], tuple[str, ...]] = lambda context: ()
    activity: Callable[[Context, float], ActivityProbe] | None = None
    migration_stall: Callable[[Context, str], Probe] | None = None
    explain_failure: Callable[[Context, Sequence[str]], str] = lambda _context, _lines: ""
    failure_evidence: Callable[[Context], tuple[str, ...]] = lambda _context: ()


@dataclass(frozen=True, slots=True)
class Monitoring:
    """The hooks of an engine that monitors other members.

    - ``monitor_neighbours(context, neighbours)``: returns additional parts for the monitoring member. ``neighbours``
      are all members on its host, in start order. ``monitor_site`` gets those of its whole site instead.
    - ``alert_commands``: the commands that list alerts and send a test alert (`holdfast alert`).
    - ``log_search``: how to search the stored logs (`holdfast logs`).
    - ``web_console``: where the engine serves the console page.
    """

    monitor_neighbours: Callable[[Context, tuple[Neighbour, ...]], tuple[Part, ...]] | None = None
    monitor_site: Callable[[Context, tuple[Neighbour, ...]], tuple[Part, ...]] | None = None
    alert_commands: Callable[[Context], AlertCommands | None] | None = None
    log_search: Callable[[Context], LogSearch] | None = None
    web_console: Callable[[Context], WebConsole] | None = None


@dataclass(frozen=True, slots=True)
class Component:
    """Holdfast's support for one engine. Only ``name`` and ``build`` are required.

    A component has one `Instance` for each layer that it serves or runs beside. A helper component, which no layer
    of the cluster file names, has at most one instance. Its layer is a placeholder without hosts.

    - ``build``: returns the parts of a member: its packages, files, units and so on.
    - ``declare``: returns the offers and needs of a member.
    - ``place``: returns the hosts that the component runs on; by default those of the layer.
    - ``probes``: returns the health checks of a member.
    - ``purpose``: a sentence fragment that explains the engine to people who do not know it by name.
    - ``kind``: the kind of layer that the component serves.
    - ``aliases``: other names that users may try. They are rejected, but the error suggests this engine.
    - ``default``: whether it is the default engine for its kind of layer.
    - ``allows_several_layers``: whether more than one layer may use it.
    - ``two_sites``: whether it may be used with two sites. If so, it must either copy its data to the
      standby site, or have no data that must be copied.
    - ``options``: the pydantic model of its layer's options.
    - ``beside_kind``: for a helper of other engines, the kind of layer that it accompanies, such as "database".
    - ``vital``: whether customers depend on it. A non-vital component makes a cluster degraded at worst, never down,
      and blocks neither an apply nor a drill.
    - ``system``: whether it is set up before all other components on every host.
    - ``drain(context, server)``: the commands that stop its traffic to the member ``server`` before that member is
      changed, and resume it afterwards; None if it sends no traffic to ``server``.
    - ``drain_host``: the commands to run before and after its own host is patched. Both must be idempotent.
    - ``guard_unit``: the unit that begins a member's jobs and other work that only one host does; "" if it has none.
      Stopping it leaves that work to another host. See `hooks/running_work.py`.
    - ``empty_cache``: the command that deletes a member's logins, jobs and cached data after a restore of their
      database; () for none. If the members are ``replicated``, it is run on one of them.
    - ``keep_cache``: the program that saves and loads those contents; () for none. The caller appends a verb (has,
      save, seal or load) and the name of a copy; see `features/restore/caches.py`.
    """

    name: str
    build: Callable[[Context], tuple[Part, ...]]
    declare: Callable[[Spec, Layer, Host], Declaration] = lambda _spec, _layer, _host: Declaration()
    place: Callable[[Spec, Layer], tuple[str, ...]] = lambda _spec, layer: layer.hosts
    probes: Callable[[Context], tuple[Probe, ...]] = lambda _context: ()
    purpose: str = ""
    kind: str = ""
    aliases: tuple[str, ...] = ()
    default: bool = False
    allows_several_layers: bool = False
    two_sites: bool = False
    options: type[Options] = Options
    beside_kind: str = ""
    vital: bool = True
    system: bool = False
    drain: Callable[[Context, Member], Drain | None] | None = None
    drain_host: Callable[[Context], Drain | None] = lambda _context: None
    guard_unit: Callable[[Context], str] = lambda _context: ""
    empty_cache: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    keep_cache: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    rules: Rules = Rules()
    leading: Leading = Leading()
    membership: Membership = Membership()
    releases: Releases = Releases()
    backups: BackupTasks = BackupTasks()
    recovery: Recovery | None = None
    drills: Drills = Drills()
    diagnostics: Diagnostics = Diagnostics()
    monitoring: Monitoring = Monitoring()


@dataclass(frozen=True, slots=True)
class Instance:
    """One use of a component in a cluster: the name of its members, the layer it serves, and its hosts."""

    name: str
    component: Component
    layer: Layer
    hosts: tuple[str, ...]


def on_all_hosts(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Place a component on every host. System components use this as their `Component.place`."""
    return tuple(host.name for host in spec.hosts)
