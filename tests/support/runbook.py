"""Reading the commands of the runbook."""

import re

from markdown_it import MarkdownIt


def commands(markdown: str) -> list[str]:
    """Return the commands of Holdfast in code blocks, sentences and tables."""
    tokens = (each for block in MarkdownIt().parse(markdown) for each in (block, *(block.children or ())))
    code = (each.content for each in tokens if each.type in ("code_block", "fence", "code_inline"))
    lines = (line.removeprefix("sudo ") for each in code for line in re.split(r"\n(?! )", each))
    return [line for line in lines if line.startswith("holdfast ")]
