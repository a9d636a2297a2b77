"""The questions of `holdfast init` on a terminal."""

import sys

from holdfast.cli.terminal import print_error, say
from holdfast.common.errors import StoppedError
from holdfast.config.fields import FieldError
from holdfast.features.init.planning.answers import Answers
from holdfast.features.init.planning.choices import format_menu
from holdfast.features.init.planning.prices import Prices
from holdfast.features.init.planning.questions import NOT_ASKED, QUESTIONS
from holdfast.features.init.planning.reading import format_answer, interpret_answers, is_relevant, validate_answer
from holdfast.features.init.planning.verdict import deal_breakers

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
    sys.stderr.write(prompt)
    try:
        return input().strip()
    except UnicodeDecodeError:
        return "\0"  # `validate_answer` rejects this unprintable character, so the question is asked again.
    except (EOFError, KeyboardInterrupt):
        raise StoppedError("interrupted; nothing is written") from None
