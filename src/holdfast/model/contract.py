"""Contract: what an engine's folder exports, and all that the core can make of it."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.model.activity import ActivityProbe
from holdfast.model.alert import AlertCommands
from holdfast.model.backup import Copy, Inventory, StateCopy
from holdfast.model.component import Context, Declaration, Drain, Neighbour
from holdfast.model.diagnosis import Symptom
from holdfast.model.fault import Fault, Milestone
from holdfast.model.guarantees import Guarantees
from holdfast.model.history import History
from holdfast.model.logs import LogSearch
from holdfast.model.member import Member
from holdfast.model.monitoring import WebConsole
from holdfast.model.note import Note
from holdfast.model.outage import Loss, Outage, while_one_is_left
from holdfast.model.parts import Part
from holdfast.model.probes import Probe, Reading, Watch
from holdfast.model.recipe import Recipe
from holdfast.model.restore import Prepared, RecoveryTarget, Search
from holdfast.model.site_state import Term
from holdfast.model.spec import Finding, Host, Layer, Options, Problem, Spec
from holdfast.model.survivor import Survival
from holdfast.model.task import Task
from holdfast.model.tree import Tree

HostCommand = Callable[[Context, Host], tuple[str, ...]]
_AWAY = while_one_is_left("it is away")


@dataclass(frozen=True, slots=True)
class Rules:
    """What only the engine knows of a spec: `holdfast check`.

    - ``check``: errors. ``weaknesses``: weaknesses. ``notes``: what `holdfast describe` says about the layer.
    - ``outage``: what customers notice when some of its members fail at once, by the rules that it follows itself.
    - ``files``: option → path of small text files of the user, such as certificates; ``examine``: what is wrong with
      their texts, by option. Nothing of them is in the design.
    - ``not_in_lab``: options that `holdfast lab copy` leaves out: they reach the outside, or fit real servers only.
    - ``not_alone``: options that `holdfast restore --survivor` removes: they need several hosts.
    - ``guarantees``: of a database; `components/databases.py` derives rules from them.
    """

    check: Callable[[Spec, Layer], Iterable[Problem]] = lambda _spec, _layer: ()
    weaknesses: Callable[[Spec, Layer], Iterable[Finding]] = lambda _spec, _layer: ()
    outage: Callable[[Context, Loss], Outage] = _AWAY
    files: Callable[[Layer], Mapping[str, str]] = lambda _layer: {}
    examine: Callable[[Spec, Layer, Mapping[str, str], datetime], tuple[Problem | Finding, ...]] = (
        lambda _spec, _layer, _texts, _now: ()
    )
    not_in_lab: tuple[str, ...] = ()
    notes: Callable[[Spec, Layer], Iterable[Note]] = lambda _spec, _layer: ()
    not_alone: tuple[str, ...] = ()
    guarantees: Callable[[Spec, Layer], Guarantees] | None = None


@dataclass(frozen=True, slots=True)
class Leading:
    """Members of which one leads: it is changed last, after it has given its lead away.

    - ``roles``: those of whoever leads. ``standby_roles``: those that it relies on; while fewer members have one than
      before a change, no other member is interrupted.
    - ``switchover``: the task by which a member gives its lead to a host; "": to any.
    - ``in_place``: from the diffs of a leader's files, why its steps restart it without a switchover; else "".
    - ``violations``: states of all members together that are unsafe, such as two leaders.
    - ``irreplaceable``: from the readings of all others, why an empty member may not take the place of one now: a
      quorum or the last copy of data would be lost. "" when it may.
    - ``begin_term``: the command that tells a host which site is in charge from now on. ``open_gate``: the one
      that lets it serve without asking anybody, once the other site is gone for good.

    With two sites, ``violations`` and ``irreplaceable`` see the members of one.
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
    """What it takes to add and remove members while the others serve: `holdfast apply`, `holdfast remove`.

    - ``data``: the folders in which a member keeps data. They stay when it leaves.
    - ``disposable``: the folders that are deleted then: useless outside the group, and in the way if it joins again.
    - ``replicated``: members with data copy it from each other. They join and leave one at a time, while all others
      are healthy.
    - ``archives``: the places that keep its history. ``history``: what a host among them gets from a former one.
    - ``expel(context, host)``: the command by which a member makes the group forget a host; it may be repeated.
    - ``forget(context, host)``: the command that undoes what a stopped member has left in force against a host that
      is out of the cluster; it may be repeated.
    - ``rebuild``: the command by which a member that does not lead quarantines its data and copies it from the
      others. It may end before the copy does, if the member does not read as healthy until then. It may be repeated.
      It is empty for a member that only votes.
    - ``survive``: how the only member that is left continues, unless a new configuration is enough for that.
    - ``leaves_first``: it draws visitors to its host, so it stops before all others there.
    - ``forget_sites``: the command that removes what a second site has left in its data; it may be repeated.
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
    """How releases are made of a directory of the user: `holdfast release`, `holdfast run`.

    - ``source``: the path of that directory, "" for none. ``recipe``: how a release is made from it, by the texts of
      its files; None when it is one as it is.
    - ``prepared``: how the application's data tell which releases they fit.
    - ``command``: how a command is run as a member itself would run it. ``host_command``: the same for a program of
      the host that works on the member's files, if the member does not see the host's programs.
    - ``weaknesses``: those that the files of that directory show.
    - ``purge_cache``: the command that deletes the pages that the former release has cached; () for none.
    """

    source: Callable[[Layer], str] = lambda _layer: ""
    recipe: Callable[[Layer, Callable[[str], str]], Recipe | None] = lambda _layer, _read: None
    prepared: Callable[[Context], Prepared | None] | None = None
    command: Callable[[Context, tuple[str, ...]], tuple[str, ...]] | None = None
    host_command: Callable[[Context, tuple[str, ...]], tuple[str, ...]] | None = None
    weaknesses: Callable[[Spec, Layer, Tree], Iterable[Finding]] = lambda _spec, _layer, _tree: ()
    purge_cache: Callable[[Layer], tuple[str, ...]] = lambda _layer: ()


@dataclass(frozen=True, slots=True)
class BackupTasks:
    """What who keeps backups can do: `holdfast backup`, `holdfast restore`. ``asked``: when somebody asked for it.

    - ``inventory(context, thorough, folder)``: what the repositories have that a member reaches; ``thorough``: it
      also tries whether new log arrives there. ``folder``: instead, what another site has in the storages elsewhere.
    - ``back_up(contexts, asked)``: how the members of a component make backups now, if they make any; hosts that were
      left out on purpose are not among them, and a known leader is the first. ``prove(context, asked)``: restores one
      beside a database of this host, and reads it.
    - ``start_due``: the command that starts the backups that are due, ahead of their timer. It does not wait.
    - ``open_copy(context, database, target, asked)``: such a copy for people to look into; ``target``: of a `Moment`.
    - ``restore_part(context, database, target, part, asked)``: restores a table or database in place.
    - ``dump(context, database, target, name)``: the command that prints one database of such a copy, as SQL.
    - ``restore_files(context, layer, wanted, missing, asked)``: restores an application's files on a host.
    - ``state_copies``: where the cluster's own state is kept outside of it.
    - ``storage_keys``: the folder in which a member has the files that open storages elsewhere, as NUMBER.OPTION.

    All that are asked about one context return None when its member has nothing to do.
    """

    inventory: Callable[[Context, bool, str], Inventory] | None = None
    back_up: Callable[[tuple[Context, ...], datetime], tuple[Task, ...]] | None = None
    prove: Callable[[Context, datetime], Task | None] | None = None
    start_due: Callable[[Context], tuple[str, ...] | None] | None = None
    open_copy: Callable[[Context, str, tuple[str, ...], datetime], Copy | None] | None = None
    restore_part: Callable[[Context, str, tuple[str, ...], tuple[str, ...], datetime], Task | None] | None = None
    dump: Callable[[Context, str, tuple[str, ...], str], tuple[str, ...] | None] | None = None
    restore_files: Callable[[Context, str, str, bool, datetime], Task | None] | None = None
    state_copies: Callable[[Spec, Layer], tuple[StateCopy, ...]] = lambda _spec, _layer: ()
    storage_keys: Callable[[Context], str | None] | None = None


@dataclass(frozen=True, slots=True)
class Recovery:
    """How all members go back to an earlier moment: `holdfast restore`.

    ``search(context, wanted)``: how one finds that moment. ``restore(contexts, readings, moment)``: the tasks.
    """

    search: Callable[[Context, str], Search]
    restore: Callable[[tuple[Context, ...], Mapping[Member, Reading], RecoveryTarget], tuple[Task, ...]]


@dataclass(frozen=True, slots=True)
class Drills:
    """What drills break, and what they watch.

    ``faults``: ways to break it that only this engine has, from the contexts of all members. ``watches``: roles that
    one member at most may have, asked several times a second. ``milestones``: steps of a failover, in its journal.
    """

    faults: Callable[[tuple[Context, ...]], tuple[Fault, ...]] = lambda _contexts: ()
    watches: Callable[[Context], tuple[Watch, ...]] = lambda _context: ()
    milestones: tuple[Milestone, ...] = ()


@dataclass(frozen=True, slots=True)
class Diagnostics:
    """What explains an outage or a slow cluster: `holdfast diagnose`, `holdfast load`.

    ``symptoms``: what lines of its journal mean. ``activity(context, seconds)``: what its sessions are busy with.
    ``migration_stall(database)``: of an engine whose schema changes stop all writes; its reason says for how long.
    """

    symptoms: tuple[Symptom, ...] = ()
    activity: Callable[[Context, float], ActivityProbe] | None = None
    migration_stall: Callable[[str], Probe] | None = None


@dataclass(frozen=True, slots=True)
class Monitoring:
    """What an engine does that looks after others.

    - ``look_after(context, neighbours)``: further parts, from all members on its host, in start order.
    - ``alert_commands``: how it lists alerts, and sends one for trying: `holdfast alert`. ``log_search``: how its log
      lines are searched: `holdfast logs`. ``web_console``: where it serves the page that shows the cluster.
    """

    look_after: Callable[[Context, tuple[Neighbour, ...]], tuple[Part, ...]] | None = None
    alert_commands: Callable[[Context], AlertCommands | None] | None = None
    log_search: Callable[[Context], LogSearch] | None = None
    web_console: Callable[[Context], WebConsole] | None = None


@dataclass(frozen=True, slots=True)
class Component:
    """One engine. Its name and `build` are required; all else is optional.

    It is used once for each layer of the spec that it serves, or runs beside. What the file does not name is used at
    most once, for a layer without hosts that bears the component's own name.

    - ``declare``: what it offers and needs on a host. ``build``: its parts there. ``probes``: how it is.
    - ``purpose``: what it is there for, to people who do not know its name; a part of a sentence.
    - ``kind``: the kind of layers it can serve. ``default``: it does so unless the file names another engine.
      ``several``: a file may have more than one layer with it. ``options``: the keys of such a layer.
    - ``aliases``: other names by which people ask for it. They are not accepted, but errors point from them to it.
    - ``two_sites``: a layer with it may be in a file with sites: its data follow, or it needs none that do.
    - ``beside``: the kind of layers for each of which it is used once, though another engine serves them.
    - ``place``: the hosts it runs on; by default those of the layer.
    - ``vital``: customers depend on it. What is not vital makes a cluster degraded at most, never down, and holds up
      neither an apply nor a drill. ``system``: it comes before all others on every host.
    - ``drain(context, server)``: how it takes a server out of use while that is changed; None: it does not.
    - ``drain_host``: what it does before its own host is patched, and afterwards. Both may be run more than once.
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
    several: bool = False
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
    """One use of a component in a cluster: what its members are called, the layer it serves, and where it runs."""

    name: str
    component: Component
    layer: Layer
    hosts: tuple[str, ...]


def on_all_hosts(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Place a component on every host: a `Component.place` for those that are part of the system."""
    return tuple(host.name for host in spec.hosts)
