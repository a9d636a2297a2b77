"""The generated reference pages, as text: verbs with their options, and components."""

import inspect
import re
import textwrap
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Any

from typer.core import TyperArgument

from holdfast.cli.aliases import SHORTCUTS
from holdfast.cli.dispatch import load_command
from holdfast.cli.verbs import CHANGE, FIRST_STEPS, LOOK, TRY_OUT, all_verbs
from holdfast.common.errors import Exit
from holdfast.core.contract.component import Component
from holdfast.core.design.design import Design, make_design, weaknesses
from holdfast.core.registry import registry
from holdfast.features.design_document.output import render_description
from holdfast.features.design_document.subject import Subject
from holdfast.features.init.planning import questions
from holdfast.features.init.planning.choices import format_menu
from holdfast.features.init.planning.first_file import spec_of
from holdfast.features.init.planning.prices import read_prices
from holdfast.features.init.planning.propose import assess, propose
from holdfast.features.init.planning.reading import format_answer, interpret_answers, read_answers
from holdfast.testing.drills.faults.catalogue import faults_of, scenarios
from tests.support import project

FRESH = "<!-- Written by tests/repository/test_docs.py: `make docs` after a change. -->"
# What a page would repeat so often, it says once.
COMMON = 5
SHORT_ROW = 60
EXIT_MEANINGS = {
    Exit.OK: "done; healthy; nothing to report",
    Exit.ERROR: "invalid input, or an operation failed: the message says what, where and why",
    Exit.USAGE: "the command line itself is wrong",
    Exit.DEGRADED: "the cluster is degraded or down, a host does not answer, "
    "an audit found something, or `check go-live` has an open item",
    Exit.UNSAFE: "safety is violated: two leaders, two holders of the address, an acknowledged write lost",
    Exit.UNKNOWN: "unknown: no host answers, or too little happened for a verdict",
    Exit.DRIFT: "servers differ from what Holdfast left there (`check drift`), or from the file (`plan --exit-code`)",
    Exit.UNFIT: "Holdfast does not fit your answers (`init`), or the preflight has refused a server",
    Exit.LOCKED: "somebody else is changing the cluster; the message says who",
    Exit.INTERRUPTED: "interrupted by Ctrl-C",
}


# Section of verbs → what they do to servers.
SERVERS = {
    FIRST_STEPS: "no server is asked",
    LOOK: "servers are read, nothing changes",
    CHANGE: "servers change",
    TRY_OUT: "machines of a lab on this computer, as root; drills also run on your servers, if the file allows them",
}

# These guides say all that the command's long help says, so the page links to them instead of repeating it.
GUIDES = {
    "init": "from-folder.md",
    "check servers": "preflight.md",
    "check security": "audit.md",
    "check go-live": "go-live.md",
    "show design": "plan.md#the-design-document",
    "diagnose": "console.md#when-something-is-wrong",
    "logs": "logs.md",
    "lab demo": "install.md#for-a-lab",
    "release": "another-app.md#python-node-and-php",
    "mail list": "mail.md",
    "backup check": "backups.md",
    "backup prove": "backups.md#test-your-backups",
    "app maintenance": "another-app.md#a-maintenance-page",
    "app import": "move-in.md",
    "app move": "move-in.md#wordpress",
    "staging create": "staging.md",
    "staging promote": "staging.md#promote",
    "host patch": "patch.md",
    "host replace": "real-servers.md#7-when-a-server-dies-for-good",
    "restore": "restore.md",
    "secret rotate": "people.md#replace-the-secrets",
    "join": "people.md#add-a-colleague-or-a-new-laptop",
    "remove": "hosts.md#take-the-cluster-off-its-servers",
    "lab copy": "pipeline.md#what-the-lab-leaves-out",
    "drill load": "load-tests.md",
}

# The library's own types for these are not public.
Command = Any
Parameter = Any


@cache
def verbs() -> dict[str, Command]:
    """Return every command by its words: ``lab power off``."""
    return {words: load_command(words) for words, verb in all_verbs().items() if verb.examples}


def cli_page() -> str:
    """Return docs/reference/cli.md."""
    text = (
        "Data goes to stdout, and messages to stderr. `-o json` prints JSON with a `schema_version`. `NO_COLOR` is "
        "honoured, and output is animated only on a terminal. `holdfast --install-completion` sets up shell "
        "completion. Add `-h` to any command to see its help, with more examples."
    )
    sections = [
        text
        for section, effect in SERVERS.items()
        for text in (f"## {section}\n\n{effect.capitalize()}.\n", *map(_section, _verbs_in(section)))
    ]
    common = ["## Common options", "", _wrapped(_file_option()), "", *map(_item, _listed_rows().values())]
    head = ["# The command line", "", FRESH, "", _wrapped(text), ""]
    return "\n".join([*head, *_exit_codes(), "", *common, "", *sections, *_aliases(), ""])


def _aliases() -> list[str]:
    rows = [f"| `{alias}` | `{command}` |" for alias, command in SHORTCUTS.items()]
    return ["## Other spellings", "", "| you may write | for |", "|---|---|", *rows]


def _wrapped(text: str) -> str:
    return textwrap.fill(text, 120, break_on_hyphens=False)


def _verbs_in(section: str) -> list[str]:
    return [words for words in verbs() if all_verbs()[words].section == section]


def _exit_codes() -> list[str]:
    rows = [f"| {code.value} | {meaning} |" for code, meaning in EXIT_MEANINGS.items()]
    return ["## Exit codes", "", "| code | meaning |", "|---|---|", *rows]


@cache
def _common_rows() -> tuple[str, ...]:
    """Return the rows of options that many verbs share word for word."""
    options = (each for command in verbs().values() for each in command.params if not isinstance(each, TyperArgument))
    return tuple(row for row, count in Counter(map(_row, options)).most_common() if row and count >= COMMON)


def _listed_rows() -> dict[str, str]:
    """Return the most frequent common row of each option, by its name. The others differ in their default."""
    rows: dict[str, str] = {}
    for row in _common_rows():
        rows.setdefault(row.partition(": ")[0], row)
    return rows


def _mention(option: Parameter) -> str:
    """Return the name of a common option, with its default if that is not the listed one."""
    is_listed = _row(option) in _listed_rows().values()
    return f"`{option.opts[0]}`" if is_listed else f"`{option.opts[0]}` (default `{option.default}`)"


def _file_option() -> str:
    without = (f"`{words}`" for words, command in verbs().items() if not _takes(command, "--file"))
    return f"All commands take `--file`, except {', '.join(without)}. The others are named where they apply."


def _takes(command: Command, option: str) -> bool:
    return any(option in each.opts for each in command.params)


def _item(row: str) -> str:
    return textwrap.fill(f"- {row}", 120, subsequent_indent="  ", break_on_hyphens=False)


def _section(words: str) -> str:
    command = verbs()[words]
    rows = (row for each in command.params if (row := _row(each)) and row not in _common_rows())
    own = [_item(_unless_explained(row, words)) for row in rows]
    shared = [each for each in command.params if _row(each) in _common_rows() and "--file" not in each.opts]
    also = [f"- {', '.join(map(_mention, shared))}"] if shared else []
    blocks = (f"### holdfast {words}", *_description(words), "\n".join(own + also))
    return "\n\n".join(filter(None, blocks)) + "\n"


def _unless_explained(row: str, words: str) -> str:
    """Return the row of a command's option, or a pointer to an earlier command whose row is the same and long."""
    in_page_order = (other for section in SERVERS for other in _verbs_in(section))
    first = next(other for other in in_page_order if row in map(_row, verbs()[other].params))
    return row if first == words or len(row) < SHORT_ROW else f"{row.partition(': ')[0]}: As for `{first}`."


def _description(words: str) -> list[str]:
    text = _help(verbs()[words])
    if words in GUIDES:
        summary = text.partition("\n")[0]
        return [_wrapped(f"{summary} [Guide](../how-to/{GUIDES[words]}).")]
    # An example shows where the arguments go. Options need none.
    has_arguments = any(isinstance(each, TyperArgument) for each in verbs()[words].params)
    examples = [
        each.partition("  #")[0].rstrip() for each in all_verbs()[words].examples if each != f"holdfast {words}"
    ]
    return [text, f"    {examples[0]}"] if has_arguments and examples else [text]


def _help(command: Command) -> str:
    return inspect.cleandoc(command.help or "")


def _row(parameter: Parameter) -> str:
    if parameter.name in ("help", "install_completion", "show_completion"):
        return ""
    return f"{_name(parameter)}: {getattr(parameter, 'help', None) or ''}{_default(parameter)}"


def _name(parameter: Parameter) -> str:
    if isinstance(parameter, TyperArgument):
        word = (parameter.name or "").removesuffix("_s").upper()
        return f"`{word}`" if parameter.required else f"`[{word}]`"
    return ", ".join(f"`{name}`" for name in (*parameter.opts, *parameter.secondary_opts))


def _default(parameter: Parameter) -> str:
    default = parameter.default
    hidden = default is None or callable(default) or isinstance(default, bool) or str(default) == ""
    shown = getattr(default, "value", default)
    return "" if hidden or isinstance(parameter, TyperArgument) else f" Default: `{shown}`."


def answers_page() -> str:
    """Return docs/reference/answers.md."""
    intro = (
        "The questions of `holdfast init`. Answer them on the terminal, in `answers.yaml`, or as options "
        "(`-a data=5GB`); `horizon`, `servers` and `page_ms` are never asked. Values marked with * depend on other "
        "answers. Where a question has choices, give a number, a name, or one of the examples beside it. "
        "[How to plan](../how-to/plan.md) explains the result."
    )
    lines = ["| key | question | examples | if you don't say |", "|---|---|---|---|"]
    for key, it in questions.QUESTIONS.items():
        examples = "; ".join(filter(None, (f"[choices](#{key})" * bool(it.menu), it.examples)))
        lines.append(
            f"| `{key}` | {it.text} | {examples} | {it.default or format_answer(interpret_answers({}), key) + ' *'} |"
        )
    for key, it in questions.QUESTIONS.items():
        lines += ["", f"## {key}", "", "```text", *format_menu(it.menu), "```"] * bool(it.menu)
    return "\n".join(["# Answers for holdfast init", "", FRESH, "", _wrapped(intro), "", *lines, ""])


def plan_page(answers: Path) -> str:
    """Return the plan that follows from a file with answers."""
    given, prices = read_answers(answers.read_text(), answers.name), read_prices()
    design = make_design(spec_of(propose(given, prices, answers.stem)[1]))
    text = render_description(Subject(design, weaknesses(design.spec), assess(given, prices, design)), "DAY")
    # Date, digest and version would make the page stale with every commit.
    return re.sub("(?m)^DAY .*", FRESH, text)


def components_page() -> str:
    """Return docs/reference/components.md."""
    intro = "These are the names that `holdfast status` shows. Each links to its notes for maintainers."
    return "\n".join(["# Components", "", FRESH, "", intro, "", *map(_component_item, registry().values()), ""])


def _component_item(component: Component) -> str:
    readme = project.COMPONENTS[component.name] / "README.md"
    purpose = readme.read_text().partition("\n")[0].partition(": ")[2]
    return _item(f"[{component.name}](../../{project.name(readme)}): {purpose}")


def faults_page(design: Design) -> str:
    """Return docs/reference/faults.md, for the design of the example."""
    ((usual_promise, _),) = Counter(drill.promise for drill in scenarios(design)).most_common(1)
    intro = (
        "These are the drills of the example cluster; `holdfast drill list` shows yours. Those marked *lab* cannot "
        "run on real servers, and `holdfast drill prove` runs those marked *fast*. Unless it says otherwise, "
        f"{usual_promise}."
    )
    lab_faults = {fault.name for fault in faults_of(design) if fault.needs}
    lines = []
    for drill in scenarios(design):
        needs_lab = any(planned.fault in lab_faults for planned in drill.faults)
        marks = ", ".join(["lab"] * needs_lab + ["fast"] * drill.is_in_fast_suite)
        # The introduction says for all drills that nothing is lost.
        unusual = re.sub("(;|, and) nothing acknowledged is lost$", "", drill.promise)
        promise = "" if drill.promise == usual_promise else f" Expected: {unusual}."
        lines.append(_item(f"`{drill.name}`{f' (*{marks}*)' if marks else ''}: {drill.title}.{promise}"))

    return "\n".join(["# Drills", "", FRESH, "", _wrapped(intro), "", *lines, ""])
