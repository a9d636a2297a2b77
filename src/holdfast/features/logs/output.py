"""Format log lines for the terminal."""

from holdfast.cli.page import Line, make_line
from holdfast.common.text import clean
from holdfast.core.contract.hooks.logs import LEVELS, LogLine

# As in syslog, a lower level is more severe.
ERROR_LEVEL, WARNING_LEVEL = LEVELS.index("error"), LEVELS.index("warning")


def log_line(line: LogLine) -> Line:
    """Format a log line as time, host, unit and message. Errors are red, and warnings yellow."""
    unit = clean(line.unit.removesuffix(".service"))
    prefix = f"{line.at.astimezone():%Y-%m-%d %H:%M:%S}  {clean(line.host)}  {unit}  "
    colour = ""
    if line.level <= ERROR_LEVEL:
        colour = "red"
    elif line.level == WARNING_LEVEL:
        colour = "yellow"
    return make_line((prefix, "dim"), (clean(line.text), colour), hang=2)
