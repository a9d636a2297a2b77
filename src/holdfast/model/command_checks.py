"""Commands that are valid text, but will not do what their author meant."""

import re
import shlex
from collections.abc import Iterator

from holdfast.model.fields import shown
from holdfast.model.spec import Finding

_QUOTED = r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\""""
_WORD = re.compile(rf"(?:{_QUOTED}|\S)+")
# Outside of quotes. A single & inside a word is part of a URL.
_OPERATOR = re.compile(r"&&|&$|[|;<>]+|^~/|/\*$|(^|/)\*\.\w+$")
# Also between double quotes.
_EXPANSION = re.compile(r"\$[A-Z_]+\b|\$\{[A-Z_]+\}|\$(?=[A-Za-z_{(])|`")
_SCRIPT_FOLLOWS = re.compile(r"(^|[/ ])(ba|da|z)?sh( -\S+| pipefail)* -[a-z]*c$")


def command_findings(line: str, where: str) -> Iterator[Finding]:
    """Yield the first sign that needs a shell, in a command that is run without one."""
    words = _WORD.findall(line)
    for index, word in enumerate(words):
        is_script = _SCRIPT_FOLLOWS.search(" ".join(words[max(index - 5, 0) : index]))
        expands = not is_script and _EXPANSION.search(re.sub(r"\\.|'[^']*'", "", word))
        if sign := expands or _OPERATOR.search(re.sub(_QUOTED, "_", word)):
            # The rest of the word may be a secret.
            what = f"no shell runs the command: the program gets {shown(sign[0])} as it stands there"
            yield Finding(what, where, "put the command into a script: sh start.sh")
            return
        if is_script:
            yield from script_findings("".join(shlex.split(word)), where)


def script_findings(script: str, where: str) -> Iterator[Finding]:
    """Yield what keeps a shell from reading a script. Only a shell can tell for sure, so this is no error."""
    # Here-documents and quoted substitutions have rules of their own.
    if "<<" in script or re.search(r'"[^"]*\$\([^)]*"', script):
        return
    bare = re.sub(rf"(?s){_QUOTED}|(?<!\S)#[^\n]*", "_", script).strip()
    if re.search("['\"]", bare) or bare.count("`") % 2 or bare.count("(") > bare.count(")"):
        yield Finding("a quote or bracket is never closed: the shell will refuse this command", where, "close it")
    elif bare.endswith(("&&", "|")):
        yield Finding("the command ends in an operator: the shell will refuse it", where, "remove the operator")
