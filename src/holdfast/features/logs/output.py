"""Format log lines for the terminal."""

from holdfast.cli.page import Line, make_line
from holdfast.common.text import clean
from holdfast.core.contract.hooks.logs import LogLine
from holdfast.features.logs.steps import ERROR_LEVEL, WARNING_LEVEL


def log_line(line: LogLine) -> Line:
    """Format a log line as time, host, unit and message. Errors are red, and warnings yellow."""
    unit = clean(line.unit.removesuffix(".service"))
    prefix = f"{line.at.astimezone():%Y-%m-%d %H:%M:%S}  {clean(line.host)}  {unit}  "
    colour = ""
    if line.level <= ERROR_LEVEL:
        colour = "red"
    elif line.level == WARNING_LEVEL:
        colour = "yellow"
    # A stack trace keeps its indentation.
    indent = " " * min(len(line.text) - len(line.text.lstrip()), 8)
    return make_line((prefix, "dim"), (indent + clean(line.text), colour), hang=2)
