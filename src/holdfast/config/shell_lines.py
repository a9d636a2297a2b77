"""Decide whether an application's command needs a shell.

A command without shell syntax is started directly, so a word such as ``*`` or ``[::]:80`` reaches it unchanged.
"""

import re
from collections.abc import Iterator

# An escaped character, or a string in single or double quotes.
QUOTED = r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\""""
_WORD = re.compile(rf"(?:{QUOTED}|\S)+")
# Operators and file patterns are special only outside quotes. A single & inside a word is part of a URL.
_OPERATOR = re.compile(r"&&|&$|[|;<>]")
_FILE_PATTERN = re.compile(r"^~/|/\*$|(^|/)\*\.\w+$|\*\.jar$")
# A $ before a lowercase letter is left out: it is more often part of a password or a log format.
_EXPANSION = re.compile(r"\$[A-Z_][A-Z0-9_]*\b|\$[{(]|`")
_ASSIGNMENT_OR_BUILTIN = re.compile(r"(\w+=|(\.|alias|cd|eval|exec|export|set|source|ulimit|umask|unset)(\s|$))")
# Matches a call of a shell, such as `sh -c`, whose next word is a script. That shell expands the word itself.
_SHELL_CALL = re.compile(r"(^|[/ ])(ba|da|z)?sh( -\S+| pipefail)* -[a-z]*c$")


def split_words(line: str) -> Iterator[tuple[str, bool]]:
    """Yield each word of a command with its quotes, and whether the word is the script of a shell."""
    words = _WORD.findall(line)
    for index, word in enumerate(words):
        # Five words are enough for a shell and its options.
        yield word, bool(_SHELL_CALL.search(" ".join(words[max(index - 5, 0) : index])))


def expandable_text(word: str) -> str:
    """Return a word without the parts that are escaped or in single quotes."""
    return re.sub(QUOTED, lambda match: re.sub(r"\\.", " ", match[0]) if match[0][0] == '"' else " ", word)


def is_compound(line: str) -> bool:
    """Return whether a command is more than one program and its arguments."""
    unquoted_words = re.sub(QUOTED, "_", line).split()
    return bool(_ASSIGNMENT_OR_BUILTIN.match(line)) or any(map(_OPERATOR.search, unquoted_words))


def needs_shell(line: str) -> bool:
    """Return whether a command is compound, or has variables or file patterns to expand."""
    for word, is_script in split_words(line):
        if _FILE_PATTERN.search(re.sub(QUOTED, "_", word)):
            return True
        if not is_script and _EXPANSION.search(expandable_text(word)):
            return True
    return is_compound(line)
