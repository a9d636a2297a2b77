"""Detect commands that pass validation but will not do what their author intended."""

import re
import shlex
from collections.abc import Iterator

from holdfast.common.finding import Finding
from holdfast.config.shell_lines import QUOTED, expandable_text, needs_shell, split_words


def command_findings(line: str, location: str) -> Iterator[Finding]:
    """Yield a finding for a likely syntax error in a command, and for a variable that no shell will expand."""
    if needs_shell(line):
        yield from script_findings(line, location)
        return
    for word, is_script in split_words(line):
        if is_script:
            yield from script_findings("".join(shlex.split(word)), location)
        elif re.search(r"\$[A-Za-z_]", expandable_text(word)):
            # The message does not show the word, which may be a secret.
            remedy = "write a variable as ${name}, and put other text with a $ into single quotes"
            yield Finding("the program gets '$' as a literal argument", location, remedy)
            return


def script_findings(script: str, location: str) -> Iterator[Finding]:
    """Yield a finding for a likely syntax error in a shell script.

    The script is not rejected, because this check is a heuristic: only a shell can parse a script reliably.
    """
    # Skip a script with a here-document or with $(…) inside double quotes, because those follow other quoting rules.
    if "<<" in script or re.search(r'"[^"]*\$\([^)]*"', script):
        return
    # Replace quoted strings and comments by a placeholder. Any quote that remains is never closed.
    unquoted = re.sub(rf"(?s){QUOTED}|(?<!\S)#[^\n]*", "_", script).strip()
    if re.search("['\"]", unquoted) or unquoted.count("`") % 2 or unquoted.count("(") > unquoted.count(")"):
        yield Finding("a quote or bracket is never closed: the shell will refuse this command", location, "close it")
    elif unquoted.endswith(("&&", "|")):
        yield Finding("the command ends in an operator: the shell will refuse it", location, "remove the operator")
