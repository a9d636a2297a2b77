"""Render plans (in Terraform's style) and tasks before they run, including the interruptions they cause."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from rich.text import Text

from holdfast.cli.page import BLANK, Line, as_page, columns, make_line
from holdfast.cli.symbols import ACTION_STYLES, EFFECT_STYLES
from holdfast.common.grouping import group_by_key
from holdfast.common.text import clean, counted, format_list
from holdfast.config.new_defaults import NewDefault
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect
from holdfast.core.operation import OperationStep
from holdfast.core.plan.overview import fold_routine_changes, list_own_changes
from holdfast.core.plan.plan import Change, Plan

# If a new member has more additions than this, they are counted instead of listed.
_MAX_LISTED_ADDITIONS = 2
# A diff that is *folded* (shortened) shows at most this many changed lines.
_MAX_DIFF_LINES = 20
_FOLD_NOTICE = "Diffs are shortened: holdfast plan --diff shows them in full, and --verbose also lists every change."
_RESTART_NOTICE = (
    "When a member joins or leaves, the others may restart, one at a time; a leader switches over first."
)
_PART_KINDS = ("program", "package", "user", "directory", "archive", "file", "link", "unit", "step")


@as_page
def plan_lines(plan: Plan, diffs: bool | None, verbose: bool = False) -> Iterator[Line]:
    """Render a plan.

    File diffs are shown in full if ``diffs`` is True, hidden if it is False, and shortened if it is None. Unless
    it is True, routine changes are folded into one line. With ``verbose``, no diff is shortened, and every change is
    listed instead of being counted, folded or grouped.
    """
    # A takeover permanently stops a service that Holdfast does not manage, so these are shown first.
    for takeover in plan.takeovers:
        host_label = (f"✖ {takeover.member.host}", EFFECT_STYLES[Effect.TAKEOVER])
        yield make_line(host_label, f": {clean(takeover.description)}", hang=2)
    if plan.takeovers:
        yield BLANK
    if changes := [change for change in plan.changes if change.effect is not Effect.TAKEOVER]:
        yield make_line((plan.cluster, "bold"), (f": plan for design {plan.digest[:12]}", "dim"))
        yield BLANK
        if own_changes := list_own_changes(plan):
            yield make_line(("In short:", "bold"))
            yield from (make_line(clean(line), indent=2, hang=2) for line in own_changes)
            yield BLANK
        is_folded = diffs is None and not verbose and any(change.diff and not change.drift for change in changes)
        if is_folded or diffs is False:
            changes = [replace(change, diff=_fold_diff(change, plan) if is_folded else "") for change in changes]
        yield from _member_lines(changes, plan.new_hosts, verbose, folds=not (verbose or diffs))
        if is_folded:
            yield make_line((_FOLD_NOTICE, "dim"), indent=2)
        yield BLANK
    if plan.moves:
        yield make_line(("Hosts change in this order:", "bold"))
        for number, move in enumerate(plan.moves, 1):
            yield make_line(f"{number}. {clean(move)}", indent=2, hang=3)
        yield make_line((_RESTART_NOTICE, "dim"), indent=2)
        yield BLANK
    if plan.new_defaults:
        yield from _new_default_lines(plan.new_defaults)
    for note in plan.notes:
        yield make_line((f"note: {clean(note)}", "cyan"), hang=6)
    for host, reason in sorted(plan.unreachable.items()):
        detail = f": {clean(reason)}; its changes are not in this plan"
        yield make_line((f"✖ {host} did not answer", "bold red"), detail, hang=2)
    yield Line(summarize_plan(plan))


@as_page
def step_lines(*steps: OperationStep) -> Iterator[Line]:
    """Render the steps of an operation, each with its action, its reason and the interruption it causes."""
    for step in steps:
        if isinstance(step, Plan):
            yield from plan_lines(step, diffs=False).lines
            continue
        yield make_line((step.description, "bold"), hang=2)
        yield make_line(step.reason, indent=2)
        interruption = (f"interrupts: {step.interruption}", EFFECT_STYLES[Effect.RESTART])
        yield make_line(interruption if step.interruption else ("interrupts nothing", "green"), indent=2)


def _new_default_lines(new_defaults: Iterable[NewDefault]) -> Iterator[Line]:
    yield make_line(("This version has safer defaults, and these apply to your cluster:", "bold"))
    for new_default in new_defaults:
        yield make_line("• ", (new_default.change, "bold"), f": {new_default.effect}", indent=2, hang=2)
        if new_default.old_line:
            yield make_line(("to keep the old behaviour: ", "dim"), new_default.old_line, indent=4, hang=2)
    yield BLANK


def _fold_diff(change: Change, plan: Plan) -> str:
    """Return the first changed lines of a change's diff.

    The diff of a file that was edited by hand (drift) is returned in full, because the apply destroys that edit.
    Returns "" if only comments change, or on a new host, where whole files are replaced.
    """
    if change.drift:
        return change.diff
    if change.member.host in plan.new_hosts or change.description.endswith("(comments)"):
        return ""
    # The first two lines name the file.
    lines = [line for line in change.diff.splitlines()[2:] if line.startswith(("+", "-"))]
    if hidden_lines := lines[_MAX_DIFF_LINES:]:
        lines[_MAX_DIFF_LINES:] = [f"… {counted(len(hidden_lines), 'more line')}"]
    return "\n".join(lines)


def _select_changes_to_summarize(changes: Sequence[Change], on_new_host: bool) -> Sequence[Change]:
    """Return the changes to count instead of listing them. All ``changes`` belong to one member.

    On a new host, these are the additions, and the changes of setup steps and systemd units. On other hosts, changes
    are counted only if the member itself is new.
    """
    if on_new_host:
        non_removals = (change for change in changes if change.action != "-")
        return [
            change for change in non_removals if change.action == "+" or change.key.startswith(("step:", "unit:"))
        ]
    is_new_member = len(changes) > _MAX_LISTED_ADDITIONS and all(
        change.action == "+" and not change.drift for change in changes
    )
    return changes if is_new_member else ()


def _member_lines(all_changes: Sequence[Change], new_hosts: Sequence[str], verbose: bool, folds: bool) -> list[Line]:
    """Return a table of the changes that are only counted, followed by the other changes.

    Unless ``verbose`` is set, a change that several members of a component share is listed once, below their names.
    """
    summarized_by_member, listed_changes = {}, list[Change]()
    for member, changes in group_by_key((change.member, change) for change in all_changes).items():
        summarized_changes = () if verbose else _select_changes_to_summarize(changes, member.host in new_hosts)
        if summarized_changes:
            summarized_by_member[member] = summarized_changes
        other_changes = [change for change in changes if change not in summarized_changes]
        listed_changes += fold_routine_changes(other_changes) if folds else other_changes
    # With the host name blanked, the same change on several hosts compares equal and falls into one group.
    members_by_change = group_by_key(
        (change if verbose else replace(change, member=Member(change.member.component, "")), change.member)
        for change in listed_changes
    )
    blocks = group_by_key((tuple(members), change) for change, members in members_by_change.items())
    detail_lines = (line for members, changes in blocks.items() for line in _member_block(members, changes))
    return [*columns(_summary_rows(summarized_by_member), indent=2), *detail_lines]


def _summary_rows(changes_by_member: Mapping[Member, Sequence[Change]]) -> Iterable[Sequence[Text]]:
    """Yield the summary rows. Members of a component share a row if they have the same part counts and effect."""
    rows = group_by_key(
        ((member.component, count_part_kinds(changes), max(change.effect for change in changes)), member.host)
        for member, changes in changes_by_member.items()
    )
    for (component, part_counts, effect), hosts in rows.items():
        name = Text.assemble(("+", ACTION_STYLES["+"]), " ", (component, "bold"))
        yield name, Text(f"on {format_list(hosts)}"), Text(f"{part_counts}  ").append_text(_effect_label(effect))


def count_part_kinds(changes: Iterable[Change]) -> str:
    """Count the changed parts by kind: ``3 packages, 1 user, 5 files``."""
    counts = Counter(change.key.partition(":")[0] for change in changes)
    return ", ".join(counted(counts[kind], kind) for kind in _PART_KINDS if counts[kind])


def _member_block(members: Sequence[Member], changes: Sequence[Change]) -> Iterable[Line]:
    actions = {change.action for change in changes}
    action = actions.pop() if len(actions) == 1 else "~"
    names = ", ".join(member.name for member in members)
    yield make_line((action, ACTION_STYLES[action]), " ", (names, "bold"), indent=2, hang=2)
    for change in changes:
        yield _change_line(change)
        for line in change.diff.splitlines():
            yield make_line((clean_line(line), _diff_style(line)), indent=10, hang=1)


def _change_line(change: Change) -> Line:
    text = Text.assemble((change.action, ACTION_STYLES[change.action]), " ", clean(change.description))
    if change.effect is not Effect.NONE:
        text.append("  ").append_text(_effect_label(change.effect))
    if change.drift:
        text.append("  drift", "bold yellow")
    return make_line(text, indent=6, hang=2)


def _effect_label(effect: Effect) -> Text:
    return Text("" if effect is Effect.NONE else f"[{effect.label}]", EFFECT_STYLES[effect])


def clean_line(line: str) -> str:
    """Replace the control characters in a line with spaces, without collapsing whitespace."""
    return "".join(char if char.isprintable() else " " for char in line.expandtabs(4))


def _diff_style(line: str) -> str:
    if line.startswith(("+++", "---")):
        return "dim"
    return {"+": "green", "-": "red", "@": "cyan"}.get(line[:1], "")


def summarize_plan(plan: Plan) -> Text:
    """Return a plan's last line: the number of changes and the interruptions they cause."""
    if plan.is_empty and plan.unreachable:
        return Text("Nothing to change on the hosts that answered.", "bold")
    if plan.is_empty:
        return Text(f"Nothing to change: {plan.cluster} matches design {plan.digest[:12]}.", "bold green")
    counts = Counter(change.action for change in plan.changes)
    totals = f"{counts['+']} to add, {counts['~']} to change, {counts['-']} to remove"
    line = Text.assemble((totals, "bold"), "; ", _describe_interruptions(plan))
    drift_count = sum(change.drift for change in plan.changes)
    return line.append(f"; {drift_count} drifted (not as the last apply left it)") if drift_count else line


def _describe_interruptions(plan: Plan) -> Text:
    """Summarize the interruptions. Each member counts once, because several changed files cause a single restart."""
    effects_by_member = group_by_key((change.member, change.effect) for change in plan.changes)
    counts = Counter(max(effects) for effects in effects_by_member.values())
    services = counted(len(plan.takeovers), "service")
    descriptions = {
        Effect.TAKEOVER: f"{services} that Holdfast does not manage (stopped permanently)",
        Effect.FAILOVER: f"{counted(counts[Effect.FAILOVER], 'failover')} (planned, by switchover)",
        Effect.RESTART: f"{counted(counts[Effect.RESTART], 'restart')} (one member at a time)",
    }
    if phrases := [Text(phrase, EFFECT_STYLES[effect]) for effect, phrase in descriptions.items() if counts[effect]]:
        return Text("interrupts: ").append_text(Text(", ").join(phrases))
    reloads = counts[Effect.RELOAD]
    return Text("interrupts nothing" + (f" ({counted(reloads, 'reload')})" if reloads else ""), "green")
