"""What is shown before it is done: a plan in terraform's habits, and tasks; and what they interrupt."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from rich.console import RenderableType
from rich.text import Text

from holdfast.design.design import Design
from holdfast.design.layout import data_of
from holdfast.model.grouping import grouped
from holdfast.model.member import Member
from holdfast.model.parts import Effect
from holdfast.model.task import Task
from holdfast.runner.operation import MatchRelease, Patch, Restart
from holdfast.runner.plan import Change, Plan
from holdfast.views.page import BLANK, Line, Page, columns, say
from holdfast.views.symbols import ACTIONS, EFFECTS
from holdfast.views.text import clean, counted, listed

# So many additions of one member are still listed; more are counted.
_LISTED_MAX = 2
_TWICE = "Remaining members may restart one at a time, leaders after a switchover, each time their peers change."
_KINDS = ("package", "user", "directory", "archive", "file", "link", "unit", "step")


def plan_lines(plan: Plan, diffs: bool, verbose: bool = False) -> RenderableType:
    """Return a plan as text; ``diffs`` adds the changed lines of each file, ``verbose`` folds nothing."""
    blocks = grouped((each.member, each) for each in plan.changes if each.effect is not Effect.TAKEOVER)
    lines: list[Line] = [_takeover(each) for each in plan.takeovers]
    lines += [BLANK] if lines else []
    if blocks:
        title = say((plan.cluster, "bold"), (f": plan for design {plan.digest[:12]}", "dim"))
        lines += [title, BLANK, *_bodies(blocks, plan.new_hosts, diffs, verbose), BLANK]
    if plan.moves:
        moves = (say(f"{number}. {clean(move)}", indent=2, hang=3) for number, move in enumerate(plan.moves, 1))
        lines += [say(("Hosts change in this order:", "bold")), *moves, say((_TWICE, "dim"), indent=2), BLANK]
    lines += [say((f"note: {clean(note)}", "cyan"), hang=6) for note in plan.notes]
    lines += [_unreachable(host, reason) for host, reason in sorted(plan.unreachable.items())]
    return Page((*lines, Line(summary(plan))))


def step_lines(step: Task | Plan | Restart | MatchRelease | Patch) -> RenderableType:
    """Return what a step of an operation will do, with its reason and what it interrupts."""
    if isinstance(step, Plan):
        return plan_lines(step, diffs=False)
    cost = ("interrupts nothing", "green")
    if step.interrupts:
        cost = (f"interrupts: {step.interrupts}", EFFECTS[Effect.RESTART])
    return Page((say((step.what, "bold"), hang=2), say(step.why, indent=2), say(cost, indent=2)))


def removal_lines(design: Design, without: frozenset[str]) -> RenderableType:
    """Return what becomes of a cluster that is taken off its servers, and where its data stays."""
    hosts = [host.name for host in design.spec.hosts if host.name not in without]
    kept = ((member, folder) for member in design.members for folder in data_of(design, member))
    places = grouped(((member.component, folder), member.host) for member, folder in kept)
    rows = [(Text(name, "bold"), Text(folder), Text(f"on {listed(own)}")) for (name, folder), own in places.items()]
    return Page(
        (
            say((f"{design.spec.name} stops serving, and is removed from {listed(hosts)}.", "bold red")),
            say("Its firewall, configuration, releases and keys go. Files that it had replaced come back."),
            say("Packages, users and backups outside the cluster stay, and so does this data:"),
            *columns(rows, indent=2),
        )
    )


def _foldable(changes: Sequence[Change], on_new_host: bool) -> Sequence[Change]:
    """Return those of a member that are only counted: mere additions; on a new host, its steps and units too."""
    if on_new_host:
        return [each for each in changes if each.action == "+" or each.key.startswith(("step:", "unit:"))]
    is_new = len(changes) > _LISTED_MAX and all(each.action == "+" and not each.drift for each in changes)
    return changes if is_new else ()


def _bodies(
    blocks: Mapping[Member, Sequence[Change]], new_hosts: Sequence[str], diffs: bool, verbose: bool
) -> Iterable[Line]:
    """Yield the changes of each member; those that are only counted come first."""
    folded = {member: () if verbose else _foldable(own, member.host in new_hosts) for member, own in blocks.items()}
    yield from columns(_folded({member: own for member, own in folded.items() if own}), indent=2)
    for member, changes in blocks.items():
        if rest := [each for each in changes if each not in folded[member]]:
            yield from _block(member, rest, diffs)


def _folded(blocks: Mapping[Member, Sequence[Change]]) -> Iterable[Sequence[Text]]:
    """Return one row for all members of a component that get the same kinds of parts."""
    rows = grouped(
        ((member.component, kinds(changes), max(each.effect for each in changes)), member.host)
        for member, changes in blocks.items()
    )
    for (component, words, effect), hosts in rows.items():
        name = Text.assemble(("+", ACTIONS["+"]), " ", (component, "bold"))
        yield name, Text(f"on {listed(hosts)}"), Text(f"{words}  ").append_text(_effect(effect))


def kinds(changes: Iterable[Change]) -> str:
    """Return how many parts of each kind: ``3 packages, 1 user, 5 files``."""
    counts = Counter(change.key.partition(":")[0] for change in changes)
    return ", ".join(counted(counts[kind], kind) for kind in _KINDS if counts[kind])


def _block(member: Member, changes: Sequence[Change], diffs: bool) -> Iterable[Line]:
    actions = {change.action for change in changes}
    action = actions.pop() if len(actions) == 1 else "~"
    yield say((action, ACTIONS[action]), " ", (member.name, "bold"), indent=2)
    for change in changes:
        yield _change(change)
        if diffs:
            yield from diff_lines(change.diff, indent=10)


def _change(change: Change) -> Line:
    words = Text.assemble((change.action, ACTIONS[change.action]), " ", clean(change.what))
    if change.effect is not Effect.NONE:
        words.append("  ").append_text(_effect(change.effect))
    if change.drift:
        words.append("  drift", "bold yellow")
    return say(words, indent=6, hang=2)


def _effect(effect: Effect) -> Text:
    return Text("" if effect is Effect.NONE else f"[{effect.word}]", EFFECTS[effect])


def diff_lines(diff: str, indent: int = 0) -> tuple[Line, ...]:
    """Return a unified diff with its colours."""
    return tuple(say((clean_line(line), _diff_style(line)), indent=indent, hang=1) for line in diff.splitlines())


def clean_line(line: str) -> str:
    """Return a line of a file without control characters, its spaces kept."""
    return "".join(each if each.isprintable() else " " for each in line.expandtabs(4))


def _diff_style(line: str) -> str:
    if line.startswith(("+++", "---")):
        return "dim"
    return {"+": "green", "-": "red", "@": "cyan"}.get(line[:1], "")


def _takeover(change: Change) -> Line:
    return say((f"✖ {change.member.host}", EFFECTS[Effect.TAKEOVER]), f": {clean(change.what)}", hang=2)


def _unreachable(host: str, reason: str) -> Line:
    words = f": {clean(reason)}; its changes are not in this plan"
    return say((f"✖ {host} did not answer", "bold red"), words, hang=2)


def summary(plan: Plan) -> Text:
    """Return the last line: how many changes, and what they interrupt."""
    if plan.empty and plan.unreachable:
        return Text("Nothing to change on the hosts that answered.", "bold")
    if plan.empty:
        return Text(f"Nothing to change: {plan.cluster} matches design {plan.digest[:12]}.", "bold green")
    counts = Counter(change.action for change in plan.changes)
    words = f"{counts['+']} to add, {counts['~']} to change, {counts['-']} to remove"
    line = Text.assemble((words, "bold"), "; ", _interruptions(plan))
    drifted = sum(change.drift for change in plan.changes)
    return line.append(f"; {drifted} drifted (not as the last apply left it)") if drifted else line


def _interruptions(plan: Plan) -> Text:
    """Count members, not changes: three new files cost their unit one restart."""
    counts = Counter(map(max, grouped((each.member, each.effect) for each in plan.changes).values()))
    found = [
        Text(words, EFFECTS[effect])
        for effect, words in (
            (
                Effect.TAKEOVER,
                f"{counted(len(plan.takeovers), 'service')} that Holdfast does not manage (stopped permanently)",
            ),
            (Effect.FAILOVER, f"{counted(counts[Effect.FAILOVER], 'failover')} (planned, by switchover)"),
            (Effect.RESTART, f"{counted(counts[Effect.RESTART], 'restart')} (one member at a time)"),
        )
        if counts[effect]
    ]
    if found:
        return Text("interrupts: ").append_text(Text(", ").join(found))
    reloads = counts[Effect.RELOAD]
    return Text("interrupts nothing" + (f" ({counted(reloads, 'reload')})" if reloads else ""), "green")
