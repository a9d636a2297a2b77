"""Detect commands that pass validation but will not do what their author intended."""

import re
import shlex
from collections.abc import Iterator

from holdfast.common.finding import Finding
from holdfast.config.fields import quote_input

# An escaped character, or a string in single or double quotes.
_QUOTED = r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\""""
_WORD = re.compile(rf"(?:{_QUOTED}|\S)+")
# Shell operators, ~/ and wildcards, which are special only outside quotes. A single & inside a word is part of a URL.
_OPERATOR = re.compile(r"&&|&$|[|;<>]+|^~/|/\*$|(^|/)\*\.\w+$")
# Shell expansions, which also apply inside double quotes.
_EXPANSION = re.compile(r"\$[A-Z_]+\b|\$\{[A-Z_]+\}|\$(?=[A-Za-z_{(])|`")
# Matches a call of a shell, such as `sh -c`, whose next word is a script. Shell syntax is intended in that word.
_SHELL_CALL = re.compile(r"(^|[/ ])(ba|da|z)?sh( -\S+| pipefail)* -[a-z]*c$")


def command_findings(line: str, location: str) -> Iterator[Finding]:
    """Yield a finding if a command uses shell syntax although no shell runs it. Only the first use is reported."""
    words = _WORD.findall(line)
    for index, word in enumerate(words):
        # Five words are enough for a shell and its options.
        preceding_words = " ".join(words[max(index - 5, 0) : index])
        is_script = _SHELL_CALL.search(preceding_words)
        # A shell would expand nothing that is escaped or in single quotes.
        expandable_text = re.sub(r"\\.|'[^']*'", "", word)
        unquoted_text = re.sub(_QUOTED, "_", word)
        expansion = None if is_script else _EXPANSION.search(expandable_text)
        if shell_syntax := expansion or _OPERATOR.search(unquoted_text):
            # The message shows only the shell syntax, because the rest of the word may be a secret.
            message = (
                f"no shell runs the command: the program gets {quote_input(shell_syntax[0])} as a literal argument"
            )
            yield Finding(message, location, "put the command into a script: sh start.sh")
            return
        if is_script:
            yield from script_findings("".join(shlex.split(word)), location)


def script_findings(script: str, location: str) -> Iterator[Finding]:
    """Yield a finding for a likely syntax error in a shell script.

    The script is not rejected, because this check is a heuristic: only a shell can parse a script reliably.
    """
    # Skip a script with a here-document or with $(…) inside double quotes, because those follow other quoting rules.
    if "<<" in script or re.search(r'"[^"]*\$\([^)]*"', script):
        return
    # Replace quoted strings and comments by a placeholder. Any quote that remains is never closed.
    unquoted = re.sub(rf"(?s){_QUOTED}|(?<!\S)#[^\n]*", "_", script).strip()
    if re.search("['\"]", unquoted) or unquoted.count("`") % 2 or unquoted.count("(") > unquoted.count(")"):
        yield Finding("a quote or bracket is never closed: the shell will refuse this command", location, "close it")
    elif unquoted.endswith(("&&", "|")):
        yield Finding("the command ends in an operator: the shell will refuse it", location, "remove the operator")
