"""What a person reads: snapshots of every page of text."""

from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from rich.console import Console
from rich.text import Text

from holdfast.cli.findings import findings_lines
from holdfast.cli.page import Line, Page, columns, wrap_line
from holdfast.common.finding import Finding
from holdfast.common.text import clean, counted, format_list
from holdfast.config.explain import Setting
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.core.plan.output import plan_lines
from holdfast.core.plan.plan import Change, Plan
from holdfast.core.status.output import StatusView
from holdfast.features.check.output import explain_lines
from holdfast.features.show.output import history_lines
from holdfast.state.history import RunSummary
from tests.support.diagram_cluster import host_down, make, status_of
from tests.support.views import shown


def test_status_of_a_healthy_cluster_fits_one_screen_without_a_word_too_many() -> None:
    assert shown(StatusView(status_of(make()))) == (
        "● HEALTHY  toy   10.0.0.100 on a   15 members on 3 hosts: 15 ok   design 0123456789ab\n"
        "\n"
        "         a         b          c\n"
        "  door   ● holder  ● standby  ● standby\n"
        "  floor  ●         ●          ●\n"
        "  lock   ●         ●          ●\n"
        "  store  ● leader  ● replica  ● replica\n"
        "  web    ●         ●          ●\n"
        "\n"
        "  nobody is told of a failure: add a receiver under `layers.metrics.alerts`\n"
    )


def test_status_begins_with_what_is_wrong_now_the_worst_first() -> None:
    design = make()
    ill = host_down(design, "c") | {Member("store", "b"): Reading(State.DEGRADED, "replica", "lags by 40 MB")}
    status = replace(status_of(design, ill), health="unsafe", violations=("two leaders: a and b",))
    _, verdict, trouble = shown(StatusView(status)).split("\n", 2)
    assert verdict == "  Hosts b and c need attention"
    assert trouble.startswith(
        "\n SAFETY VIOLATED \n"
        "  ✖ two leaders: a and b\n"
        "  → keep the evidence before anything is changed: holdfast status -o json\n"
        "\n2 problems\n"
        "  ✖ host c   down      host unreachable: timed out\n"
        "  ▲ store@b  degraded  lags by 40 MB\n"
        "  → host c: check the power and the network of c; if lost for good: holdfast host replace c\n"
        "  → store@b: holdfast status --watch\n"
        "  → troubleshooting, step by step: holdfast runbook\n"
        "\n         a"
    )


def test_a_dead_host_does_not_hide_the_remedy_for_a_second_fault() -> None:
    design = make()
    masked = Reading(State.DOWN, reason="is masked", remedy="holdfast apply unmasks it")
    status = status_of(design, host_down(design, "c") | {Member("store", "b"): masked})
    assert "store@b: holdfast apply --without c unmasks it" in shown(StatusView(status))


def test_a_warning_is_told_once_and_makes_nobody_ill() -> None:
    design = make()
    old = {
        each: Reading(State.OK, warnings={Code.CERTIFICATE_EXPIRING: "your certificate ends in 12 days"})
        for each in design.members_of("web")
    }
    page = shown(StatusView(status_of(design, old)))
    assert page.startswith("● HEALTHY")
    assert page.count("\n\n  ! web@a, web@b, web@c: your certificate ends in 12 days\n") == 1


def test_status_of_thirty_hosts_is_one_line_for_each_component() -> None:
    design = make("".join(chr(ord("a") + i) for i in range(26)) + "äöüß")
    page = shown(StatusView(status_of(design, host_down(design, "d"))))
    assert "  store  ● 29  ✖ 1  leader a, 28 replicas\n" in page
    assert "\n1 problem\n" in page
    assert len(page.splitlines()) < 16


def test_a_missing_holder_of_the_floating_address_is_said() -> None:
    design = make()
    ill = {each: Reading(State.OK, "standby") for each in design.members_of("door")}
    assert "10.0.0.100 on no host" in shown(StatusView(status_of(design, ill)))


@pytest.mark.parametrize("reason", ["\x1b[31mred\x07", "[bold]red[/bold]", "two\nlines\tand a tab"])
def test_words_of_a_server_never_steer_the_terminal(reason: str) -> None:
    ill = {Member("web", "a"): Reading(State.DOWN, reason=reason)}
    page = shown(StatusView(status_of(make(), ill)), terminal=False)
    assert clean(reason) in page
    assert "\x1b" not in page


def test_colour_goes_to_terminals_only() -> None:
    page = StatusView(status_of(make()))
    assert "\x1b[1;32m" in shown(page, terminal=True)
    assert "\x1b" not in shown(page, terminal=False)


def test_long_reasons_stay_whole_in_a_pipe_and_wrap_under_themselves_on_a_terminal() -> None:
    reason = "the leader is far ahead of what this replica has replayed " * 3
    page = StatusView(status_of(make(), {Member("store", "b"): Reading(State.DEGRADED, "replica", reason)}))
    assert reason.strip() in shown(page, width=60)
    lines = Text.from_ansi(shown(page, width=60, terminal=True)).plain.splitlines()
    first = next(i for i, line in enumerate(lines) if "store@b" in line and "the leader" in line)
    assert all(len(line) <= 60 for line in lines)
    hang = lines[first].index("the leader")
    assert lines[first + 1][:hang].isspace()
    assert lines[first + 1][hang] != " "


def change(member: str, action: str, what: str, effect: Effect = Effect.NONE, **more: object) -> Change:
    component, _, host = member.partition("@")
    key = what.replace(" ", ":", 1)
    return Change(Member(component, host), key, action, effect, what, str(more.get("diff", "")), "drift" in more)


DIFF = "--- /etc/store (now)\n+++ /etc/store (wanted)\n@@ -1 +1 @@\n-port: [1]\n+port: [2]\n"
PLAN = Plan(
    "toy",
    "0123456789abcdef",
    (
        *(change(f"lock@{host}", "+", f"{kind} x") for host in "ab" for kind in ("package", "file", "unit")),
        change("store@b", "~", "file /etc/store", Effect.RESTART, diff=DIFF, drift=True),
        change("store@b", "~", "file /etc/other", Effect.RESTART),
        change("store@a", "~", "unit store", Effect.FAILOVER),
        change("web@a", "-", "file /etc/web"),
    ),
    ("a: /etc/old was changed by hand; it is left alone",),
    {"c": "timed out"},
)


def test_plan_folds_new_members_names_effects_and_counts_interruptions_by_member() -> None:
    assert shown(plan_lines(PLAN, diffs=False), width=140) == (
        "toy: plan for design 0123456789ab\n"
        "\n"
        "  + lock  on a, b  1 package, 1 file, 1 unit\n"
        "  ~ store@b\n"
        "      ~ file /etc/store  [restart]  drift\n"
        "      ~ file /etc/other  [restart]\n"
        "  ~ store@a\n"
        "      ~ unit store  [failover]\n"
        "  - web@a\n"
        "      - file /etc/web\n"
        "\n"
        "note: a: /etc/old was changed by hand; it is left alone\n"
        "✖ c did not answer: timed out; its changes are not in this plan\n"
        "6 to add, 3 to change, 1 to remove; interrupts: 1 failover (planned, by switchover), "
        "1 restart (one member at a time); 1 drifted (not as the last apply left it)\n"
    )


def test_the_plan_for_a_new_host_lists_only_what_it_overwrites() -> None:
    parts = (("+", "file /etc/new"), ("~", "file /etc/hosts"), ("~", "step settle"), ("~", "unit store"))
    plan = replace(PLAN, changes=tuple(change("store@a", *each) for each in parts), new_hosts=("a",))
    body = "\n  + store  on a  1 file, 1 unit, 1 step\n  ~ store@a\n      ~ file /etc/hosts\n\n"
    assert body in shown(plan_lines(plan, diffs=False))


def test_diffs_stand_below_their_file_and_verbose_unfolds() -> None:
    page = shown(plan_lines(PLAN, diffs=True, verbose=True))
    below = "      ~ file /etc/store  [restart]  drift\n" + "".join(
        f"          {line}\n" for line in DIFF.splitlines()
    )
    assert below in page
    assert "  + lock@b\n      + package x\n      + file x\n      + unit x\n" in page


def test_the_same_change_is_listed_once_unless_its_lines_or_its_effect_differ() -> None:
    changes = (
        *(change(f"store@{host}", "~", "file /x", Effect.RESTART, diff=f"{DIFF} host: {host}\n") for host in "ab"),
        change("store@c", "~", "file /x", Effect.FAILOVER, diff=DIFF),
        change("store@d", "~", "file /x", Effect.RESTART, diff=DIFF.replace("2", "3")),
    )
    page = " ".join(shown(plan_lines(replace(PLAN, changes=changes), None)).split())
    assert (
        "~ store@a, store@b ~ file /x [restart] -port: [1] +port: [2] "
        "~ store@c ~ file /x [failover] -port: [1] +port: [2] "
        "~ store@d ~ file /x [restart] -port: [1] +port: [3] Diffs are shortened: holdfast plan --diff"
    ) in page


def test_diffs_are_folded_by_default_but_drift_and_removals_are_not() -> None:
    changes = (
        change("store@a", "~", "file /x", diff=DIFF + "-packaged\n" * 50),
        change("store@a", "-", "unit old"),
        change("store@b", "~", "file /x", diff=DIFF + "+long\n" * 50),
        change("store@b", "~", "file /y (comments)", diff=DIFF + "+# reworded\n" * 50),
        change("store@c", "~", "file /x", diff=DIFF + "-edited\n" * 50, drift=True),
    )
    plan = replace(PLAN, changes=changes, new_hosts=("a",))
    words = ("packaged", "long", "32 more lines", "reworded", "edited", "- unit old")
    assert [shown(plan_lines(plan, None)).count(word) for word in words] == [0, 18, 1, 0, 50, 1]
    for page in (plan_lines(plan, True), plan_lines(plan, None, verbose=True)):
        assert [shown(page).count(word) for word in words] == [50, 50, 0, 50, 50, 1]


def test_a_plan_that_only_reloads_says_that_it_interrupts_nothing() -> None:
    plan = replace(PLAN, changes=(change("store@b", "~", "file /x", Effect.RELOAD),), notes=(), unreachable={})
    assert shown(plan_lines(plan, False)).endswith("1 to change, 0 to remove; interrupts nothing (1 reload)\n")


def test_the_end_of_somebody_elses_service_is_said_first() -> None:
    plan = replace(PLAN, changes=(*PLAN.changes, change("lock@c", "-", "books.service runs", Effect.TAKEOVER)))
    text = shown(plan_lines(plan, False), width=200)
    assert text.startswith("✖ c: books.service runs\n")
    assert "interrupts: 1 service that Holdfast does not manage (stopped permanently), 1 failover" in text


def test_an_empty_plan_is_one_sentence_and_never_claims_more_than_was_seen() -> None:
    empty = Plan("toy", "0123456789abcdef", ())
    assert shown(plan_lines(empty, True)) == "Nothing to change: toy matches design 0123456789ab.\n"
    partly = shown(plan_lines(replace(empty, unreachable={"c": "timed out"}), True))
    assert partly.endswith("Nothing to change on the hosts that answered.\n")


def test_findings_name_cost_place_and_remedy() -> None:
    found = (Finding("losing it loses the quorum", "rack1", "use three zones"),)
    assert shown(findings_lines(found)) == ("▲ rack1: losing it loses the quorum\n  → use three zones\n\n1 finding\n")
    assert shown(findings_lines(())) == "● no weakness found in this design\n"


def test_history_ends_with_the_latest_run_and_names_one_that_was_cut_off() -> None:
    past = (
        RunSummary(
            "x", "2026-01-02T03:04:05.678+00:00", "apply", "0123456789abcdef", "failed: b: full", "3f9c2a", "ann"
        ),
        RunSummary(
            "y", "2026-01-02T05:04:05.678+02:00", "restart", "0123456789abcdef", "", "07be11", "bob", "restart app"
        ),
    )
    assert shown(history_lines(past)) == (
        "run     begun (UTC)          who  what                     design        result\n"
        "3f9c2a  2026-01-02 03:04:05  ann  apply                    0123456789ab  failed: b: full\n"
        "07be11  2026-01-02 03:04:05  bob  app restart --layer app  0123456789ab  still running, or interrupted\n"
    )


def test_explanation_tells_each_meaning_once() -> None:
    found = (
        Setting(("hosts", "a", "zone"), "rack1", "given", "Failure domain."),
        Setting(("hosts", "b", "zone"), "b", "default", "Failure domain."),
        Setting(("ssh", "key"), "", "default", "Key file."),
        Setting(("layers", "app", "hosts"), ["a", "b"], "given", ""),
        Setting(("drills", "allowed"), False, "default", ""),
    )
    assert shown(explain_lines(found)) == (
        "key               origin   value\n"
        "hosts.a.zone      given    rack1  # Failure domain.\n"
        "hosts.b.zone      default  b\n"
        'ssh.key           default  ""  # Key file.\n'
        "layers.app.hosts  given    [a, b]\n"
        "drills.allowed    default  false\n"
    )


@given(st.text(max_size=200), st.integers(30, 90), st.integers(0, 40))
@example("00\N{CJK RADICAL REPEAT}" + 25 * "0" + "\N{CJK RADICAL REPEAT}", 30, 3)
def test_wrapping_loses_no_word_and_keeps_the_width(text: str, width: int, hang: int) -> None:
    line = Line(Text(clean(text)), hang)
    pieces = list(wrap_line(line, Console(width=width), width))
    assert all(piece.cell_len <= width for piece in pieces)
    assert "".join("".join(piece.plain for piece in pieces).split()) == "".join(clean(text).split())


@given(st.text())
def test_clean_text_is_printable_and_on_one_line(text: str) -> None:
    assert all(each.isprintable() for each in clean(text))
    assert len(clean(text).splitlines()) <= 1


def test_columns_align_and_small_words() -> None:
    table = columns([[Text("a"), Text("bb")], [Text("ccc"), Text("d")]], indent=1)
    assert shown(Page(table)) == " a    bb\n ccc  d\n"
    assert counted(2, "directory") == "2 directories"
    assert format_list(["a", "b", "c"], 2) == "a and 2 more"
