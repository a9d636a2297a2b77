"""The questions of `holdfast init` on a terminal: those of the planner, and those about a project."""

import sys
from collections.abc import Callable, Mapping

from holdfast.cli.page import BLANK, Page, make_line
from holdfast.cli.terminal import on_interrupt, print_error, read_answer, say, show, show_plain
from holdfast.common.errors import StoppedError, UsageError
from holdfast.common.text import join_names
from holdfast.config.fields import FieldError
from holdfast.features.init.planning.answers import Answers
from holdfast.features.init.planning.choices import format_menu
from holdfast.features.init.planning.prices import Prices
from holdfast.features.init.planning.questions import NOT_ASKED, QUESTIONS
from holdfast.features.init.planning.reading import format_answer, interpret_answers, is_relevant, validate_answer
from holdfast.features.init.planning.verdict import deal_breakers
from holdfast.features.init.project.folder import Plan

BACK = "back"
_INSTRUCTIONS = (
    f"Choose by number or name. If you don't know, press Enter for the value in brackets. `{BACK}` goes back."
)


def interview(earlier_answers: dict[str, str], prices: Prices) -> Answers:
    """Ask each question, and print how its answer was understood. Stop early if an answer rules Holdfast out.

    Pressing Enter keeps the answer in ``earlier_answers``. Raises StoppedError on Ctrl-C and Ctrl-D.
    """
    index, answers = 0, interpret_answers(earlier_answers)
    say(_INSTRUCTIONS)
    while index < len(keys := _list_relevant_questions(answers)):
        key, question = keys[index], QUESTIONS[keys[index]]
        examples = [f"For example: {question.examples}"] if question.examples else []
        say("\n  ".join((f"\n{index + 1}/{len(keys)} {question.text}", *format_menu(question.menu), *examples)))
        if not (new_answers := _ask_question(answers, key)):
            index = max(0, index - 1)
            continue
        index, answers = index + 1, new_answers
        # `str(answers)` names each application with its database.
        meaning = str(answers) if key == "database" and answers.databases else format_answer(answers, key)
        if key != "notes":
            say(f"  {'Understood' if key in answers.texts else 'Assumed'}: {meaning}")
        for unused_key, phrase in answers.unused_parts:
            if unused_key == key:
                say(f"  Not used: {phrase}")
        if any(deal_breaker.key == key for deal_breaker in deal_breakers(answers, prices)):
            break
    say("")
    return answers


def _list_relevant_questions(answers: Answers) -> list[str]:
    """Return the keys of the questions to ask. They depend on the answers given so far."""
    return [key for key in QUESTIONS if key not in NOT_ASKED and is_relevant(answers, key)]


def _ask_question(answers: Answers, key: str) -> Answers | None:
    """Ask until the answer is valid, and return the updated answers; None if the user goes back."""
    while (text := _read_line(f"  {key} [{format_answer(answers, key)}]: ")).lower() != BACK:
        try:
            return _with_answer(answers, key, validate_answer(key, text)) if text else answers
        except FieldError as error:
            message = f"  {error}; {error.hint}".removesuffix("; ")
            # A hint may end with the menu of choices, which is already on the screen.
            print_error(message.partition(":\n")[0])
    return None


def _with_answer(answers: Answers, key: str, text: str) -> Answers:
    """Return ``answers`` with ``text`` as the answer to the question ``key``.

    If this changes the answer to "software", the answer to "database" is dropped, because it may no longer fit.
    """
    answer_texts = {**answers.texts, key: text}
    if key == "software":
        new_software = format_answer(interpret_answers({key: text}), key)
        if new_software != format_answer(answers, key) and "database" in answer_texts:
            say(f"  Not used any more: {answer_texts.pop('database')}")
    return interpret_answers(answer_texts)


def _read_line(prompt: str) -> str:
    """Read a line. Unlike `terminal.read_answer`, this distinguishes the end of input from an empty answer."""
    show_plain(prompt, end="", to_stderr=True)
    try:
        return input().strip()
    except UnicodeDecodeError:
        return "\0"  # `validate_answer` rejects this unprintable character, so the question is asked again.
    except (EOFError, KeyboardInterrupt):
        raise StoppedError("interrupted; nothing is written") from None


def settle_plan(make_plan: Callable[[Mapping[str, str]], Plan], answers: Mapping[str, str]) -> Plan:
    """Return the plan for the answers. On a terminal, each further answer leads to a new plan. Raises UsageError."""
    plan = make_plan(answers)
    if options := [f"--{option}" for option in answers if option not in plan.questions]:
        raise UsageError(f"{join_names(options)} cannot be used for this kind of project")
    while sys.stdin.isatty() and plan.worthwhile_questions:
        question = plan.worthwhile_questions[0]
        choices = f" ({', '.join(question.choices)})" if question.choices else ""
        with on_interrupt("nothing is written"):
            answer = read_answer(f"{question.doubt} {question.text}{choices} [{question.guess}]".lstrip())
        try:
            plan = make_plan({**plan.answers, question.option: answer or question.guess})
        except UsageError as error:
            if not answer:
                raise
            print_error(str(error))
    return plan


def show_report(plan: Plan) -> None:
    """Print what was found and assumed, and what the user must do and decide."""
    decisions = [
        f"{question.doubt} {question.text} {f'The guess is `{guess}`. ' if guess else ''}"
        f"Run holdfast init again with --{question.option} {'|'.join(question.choices) or 'ANSWER'}"
        for question in plan.doubts
        for guess in [question.guess.replace(" ", " --env ") if question.option == "env" else question.guess]
    ]
    sections = {"Found": plan.found, "Assumed": plan.assumed, "For you to do": plan.to_do}
    sections |= {"Will not work as it is": plan.obstacles, "For you to decide": decisions}
    lines = []
    for heading in filter(sections.get, sections):
        lines.append(make_line((heading, "bold")))
        lines += [make_line(f"- {sentence}", indent=2, hang=2) for sentence in sections[heading]]
    show(Page((*lines, BLANK)))
