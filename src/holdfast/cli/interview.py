"""The questions of `holdfast init` on a terminal."""

import sys
from textwrap import fill

from holdfast.cli.terminal import complain, say, talk
from holdfast.design.planning.answers import Answers
from holdfast.design.planning.questions import QUESTIONS, checked, in_words, matters, understood
from holdfast.model.errors import StoppedError
from holdfast.model.fields import WordError

BACK, HELP = "back", "?"
_HOW = f"Answer in your own units. If you don't know, press Enter for the value in brackets. `{BACK}` goes back."


def interview(given: dict[str, str]) -> Answers:
    """Ask each question, and say how its answer was understood. ``given``: earlier answers, which Enter keeps.

    Raises StoppedError at Ctrl-C and Ctrl-D.
    """
    index = 0
    say(_HOW)
    while index < len(keys := _to_ask(understood(given))):
        key = keys[index]
        say(f"\n{index + 1}/{len(keys)} {QUESTIONS[key].text}")
        say(fill(f"For example: {QUESTIONS[key].examples}", talk.width, initial_indent="  ", subsequent_indent="  "))
        text = _typed(f"  {key} [{in_words(understood(given), key)}]: ")
        if text.lower() == BACK:
            index = max(0, index - 1)
        elif text == HELP:
            say(_HOW)
        elif not text:
            index += 1
        else:
            try:
                given = given | dict([checked(key, text)])
            except WordError as error:
                complain(f"  {error}; {error.hint}".removesuffix("; "))
            else:
                say(f"  {'Understood' if given[key] else 'Assumed'}: {in_words(understood(given), key)}")
                index += 1
    say("")
    return understood(given)


def _to_ask(answers: Answers) -> list[str]:
    return [key for key, each in QUESTIONS.items() if each.asked and matters(answers, key)]


def _typed(prompt: str) -> str:
    """Unlike `terminal.ask`, tell the end of input from an empty answer."""
    sys.stderr.write(prompt)
    sys.stderr.flush()
    try:
        line = sys.stdin.readline()
    except UnicodeDecodeError:
        return HELP
    except KeyboardInterrupt:
        line = ""
    if not line:
        raise StoppedError("interrupted; nothing is written")
    return line.strip()
