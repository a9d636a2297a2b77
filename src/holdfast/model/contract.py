"""The contract between the core and a component: everything that an engine's folder can export."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.model.activity import ActivityProbe
from holdfast.model.alert import AlertCommands
from holdfast.model.backup import InspectableCopy, Inventory, StateCopy
from holdfast.model.component import Context, Declaration, Drain, Neighbour
from holdfast.model.diagnosis import Symptom
from holdfast.model.fault import Fault, Milestone
from holdfast.model.finding import Finding
from holdfast.model.guarantees import Guarantees
from holdfast.model.history import History
from holdfast.model.logs import LogSearch
from holdfast.model.member import Member
from holdfast.model.monitoring import WebConsole
from holdfast.model.outage import Loss, Outage, outage_if_all_fail
from holdfast.model.parts import Part
from holdfast.model.probes import Probe, Reading, Watch
from holdfast.model.recipe import Recipe
from holdfast.model.restore import PreparedReleasesQuery, RecoveryTarget, TargetSearch
from holdfast.model.site_state import Term
from holdfast.model.spec import Host, Layer, Options, Problem, Spec
from holdfast.model.survivor import Survival
from holdfast.model.task import Task
from holdfast.model.tree import Tree

HostCommand = Callable[[Context, Host], tuple[str, ...]]
_DEFAULT_OUTAGE_RULE = outage_if_all_fail("it is unavailable")


@dataclass(frozen=True, slots=True)
class Rules:
    """Engine-specific rules and facts about a spec, for `holdfast check`.

    - ``check``: errors. ``weaknesses``: findings in a valid spec.
    - ``outage``: the effect on customers when several members fail at once, by the engine's own failover rules.
    - ``files``: option → path of a small text file of the user, such as a certificate. ``check_files``: validates the
      contents of those files, keyed by option. The contents are not part of the design.
    - ``dropped_in_lab``: options that `holdfast lab copy` omits: they reach the outside, or fit real servers only.
    - ``dropped_on_survivor``: options that `holdfast restore --survivor` removes: they need several hosts.
    - ``guarantees``: a database's guarantees, from which `components/databases.py` derives rules.
    """

    check: Callable[[Spec, Layer], Iterable[Problem]] = lambda _spec, _layer: ()
    weaknesses: Callable[[Spec, Layer], Iterable[Finding]] = lambda _spec, _layer: ()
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
    """Leadership among members. The leader is changed last, after a switchover.

    - ``roles``: the leader's roles. ``standby_roles``: the roles of the members that the leader relies on. While
      fewer members have such a role than before a change, no other member is interrupted.
    - ``switchover``: the task that moves the lead from a member to the given host, or to any host for "".
    - ``in_place``: given the diffs of the leader's files, the reason to restart it without a switchover, or "".
    - ``violations``: unsafe states of the group as a whole, such as two leaders.
    - ``irreplaceable``: given the readings of all other members, the reason why a member cannot be replaced by an
      empty one now (the quorum or the last copy of the data would be lost), or "".
    - ``begin_term``: the command that sets, on one host, which site is in charge from now on. ``open_gate``: the
      command that lets a host serve without consulting others, once the other site is permanently gone.

    With two sites, ``violations`` and ``irreplaceable`` receive the members of one site.
    """

    roles: tuple[str, ...] = ()
    standby_roles: tuple[str, ...] = ()
    switchover: Callable[[Context, str], Task] | None = None
    in_place: Callable[[str], str] = lambda _diffs: ""
    violations: Callable[[Mapping[Member, Reading]], tuple[str, ...]] = lambda _readings: ()
    irreplaceable: Callable[[Mapping[Member, Reading]], str] = lambda _others: ""
    begin_term: Callable[[Term], tuple[str, ...]] | None = None
    open_gate: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Membership:
    """How members are added and removed while the others serve: `holdfast apply`, `holdfast remove`.

    - ``data``: a member's data folders. They are kept when the member leaves.
    - ``disposable``: folders that are deleted when it leaves: useless outside the group, and in the way of a rejoin.
    - ``replicated``: members copy their data from each other. They join and leave one at a time, while all others
      are healthy.
    - ``archives``: the locations of the engine's history. ``history``: the data that moves to a new host among them.
    - ``expel(context, host)``: the idempotent command by which a member removes a host from the group.
    - ``forget(context, host)``: the idempotent command that lifts the measures which a stopped member has left in
      force against a removed host.
    - ``rebuild``: the idempotent command by which a non-leader quarantines its data and copies it from the others.
      The command may exit before the copy is complete, provided that the member is not reported healthy until then.
      It is empty for a member that only votes.
    - ``survive``: how the last remaining member continues alone; None if a new configuration is enough.
    - ``leaves_first``: the member draws visitors to its host, so it stops before the other members there.
    - ``forget_sites``: the idempotent command that removes the traces of a second site from the member's data.
    """

    data: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    disposable: Callable[[Context], tuple[str, ...]] = lambda _context: ()
    replicated: bool = False
    archives: Callable[[Spec, Layer], tuple[str, ...]] = lambda _spec, _layer: ()
    history: Callable[[Context], History | None] = lambda _context: None
    expel: HostCommand | None = None
    forget: HostCommand | None = None
    rebuild: Callable[[Context], tuple[str, ...]] | None = None
    survive: Callable[[Context], Survival] | None = None
    leaves_first: bool = False
    forget_sites: Callable[[Context], tuple[str, ...]] = lambda _context: ()


@dataclass(frozen=True, slots=True)
class Releases:
    """How a directory of the user becomes a release: `holdfast release`, `holdfast app run`.

    - ``source``: the path of that directory, "" for none. ``recipe``: the build recipe, given a function that reads
      the directory's files; None if no build is needed.
    - ``prepared``: the query for the releases that the application's data has been prepared for.
    - ``command``: wraps a command so that it runs as the member would run it. ``host_command``: the same for a host
      program that works on the member's files, if the member cannot see the host's programs.
    - ``weaknesses``: findings in the files of the directory.
    - ``purge_cache``: the command that deletes the pages cached by the previous release; () for none.
    """

    source: Callable[[Layer], str] = lambda _layer: ""
    recipe: Callable[[Layer, Callable[[str], str]], Recipe | None] = lambda _layer, _read: None
    prepared: Callable[[Context], PreparedReleasesQuery | None] | None = None
    command: Callable[[Context, tuple[str, ...]], tuple[str, ...]] | None = None
    host_command: Callable[[Context, tuple[str, ...]], tuple[str, ...]] | None = None
    weaknesses: Callable[[Spec, Layer, Tree], Iterable[Finding]] = lambda _spec, _layer, _tree: ()
    purge_cache: Callable[[Layer], tuple[str, ...]] = lambda _layer: ()


@dataclass(frozen=True, slots=True)
class BackupTasks:
    """The operations of a backup engine: `holdfast backup`, `holdfast restore`. ``asked`` is the time of the request.

    - ``inventory(context, thorough, folder)``: lists the repositories that a member can reach. ``thorough`` also
      tests that new log arrives there. ``folder`` lists another site's off-site backups instead.
    - ``back_up(contexts, asked)``: the tasks, if any, that make backups now. ``contexts`` omits hosts that were left
      out on purpose, and begins with the leader if that is known.
    - ``test_restore(context, asked)``: a restore test beside a database on this host.
    - ``start_due``: the command that starts due backups ahead of their timer. It does not wait for them.
    - ``open_copy(context, database, target, asked)``: a restored copy to inspect; ``target``: the recovery target.
    - ``restore_part(context, database, target, part, asked)``: restores a table or database in place.
    - ``dump(context, database, target, name)``: the command that prints one database of a restored copy as SQL.
    - ``restore_files(context, layer, wanted, missing, asked)``: restores an application's files on a host.
    - ``state_copies``: the off-site copies of the cluster's state.
    - ``storage_keys``: the folder with a member's credentials for off-site storages, in files named NUMBER.OPTION.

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

    ``search(context, wanted)`` finds the recovery target. ``restore(contexts, readings, target)`` returns the tasks.
    """

    search: Callable[[Context, str], TargetSearch]
    restore: Callable[[tuple[Context, ...], Mapping[Member, Reading], RecoveryTarget], tuple[Task, ...]]


@dataclass(frozen=True, slots=True)
class Drills:
    """An engine's support for drills.

    ``faults``: engine-specific faults, given the contexts of all members. ``watches``: roles that at most one member
    may hold, polled several times a second. ``milestones``: the journal messages that mark the steps of a failover.
    """

    faults: Callable[[tuple[Context, ...]], tuple[Fault, ...]] = lambda _contexts: ()
    watches: Callable[[Context], tuple[Watch, ...]] = lambda _context: ()
    milestones: tuple[Milestone, ...] = ()


@dataclass(frozen=True, slots=True)
class Diagnostics:
    """An engine's help in explaining an outage or a slow cluster: `holdfast diagnose`, `holdfast drill load`.

    ``symptoms``: the meaning of its journal lines. ``activity(context, seconds)``: samples the work of its sessions.
    ``migration_stall(database)``: if schema changes stop all writes, a probe whose reason reports for how long.
    """

    symptoms: tuple[Symptom, ...] = ()
    activity: Callable[[Context, float], ActivityProbe] | None = None
    migration_stall: Callable[[str], Probe] | None = None


@dataclass(frozen=True, slots=True)
class Monitoring:
    """The hooks of an engine that monitors other members.

    - ``monitor_neighbours(context, neighbours)``: additional parts, given all members on the host in start order.
    - ``alert_commands``: list alerts and send a test alert (`holdfast alert`). ``log_search``: searches the stored
      logs (`holdfast logs`). ``web_console``: where the engine serves the console page.
    """

    monitor_neighbours: Callable[[Context, tuple[Neighbour, ...]], tuple[Part, ...]] | None = None
    alert_commands: Callable[[Context], AlertCommands | None] | None = None
    log_search: Callable[[Context], LogSearch] | None = None
    web_console: Callable[[Context], WebConsole] | None = None


@dataclass(frozen=True, slots=True)
class Component:
    """Holdfast's support for one engine. Only ``name`` and ``build`` are required.

    A component has one instance for each layer that it serves or runs beside. A component that the cluster file does
    not name has at most one instance, whose layer has no hosts and is named after the component.

    - ``declare``: its offers and needs on a host. ``build``: its parts there. ``probes``: its health checks.
    - ``purpose``: a sentence fragment that explains the engine to people who do not know it by name.
    - ``kind``: the kind of layer that it serves. ``default``: it is used unless the file names another engine.
      ``allows_several_layers``: more than one layer may use it. ``options``: the keys of such a layer.
    - ``aliases``: other names that users may try. They are rejected, but the error suggests this engine.
    - ``two_sites``: it may be used with two sites, because its data follows to the standby site or need not.
    - ``beside``: it gets one instance for each layer of this kind, although another engine serves the layer.
    - ``place``: the hosts it runs on; by default those of the layer.
    - ``vital``: customers depend on it. A non-vital component makes a cluster degraded at worst, never down, and
      blocks neither an apply nor a drill. ``system``: it comes before all other components on every host.
    - ``drain(context, server)``: how it takes a server out of use during a change; None if it does not.
    - ``drain_host``: the commands to run before and after its own host is patched. Both must be idempotent.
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
    beside: str = ""
    vital: bool = True
    system: bool = False
    drain: Callable[[Context, Member], Drain | None] | None = None
    drain_host: Callable[[Context], Drain | None] = lambda _context: None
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
