"""Query systemd for the properties of units."""

from holdfast.core.service.processes import NoAnswerError, ask

Properties = dict[str, str]


def unit_states(names: list[str]) -> dict[str, Properties]:
    """Return the state of units by name; UnitFileState is "" for a unit that does not exist. Raises NoAnswerError."""
    return read_unit_properties(names, "Id,ActiveState,UnitFileState,LoadState,NeedDaemonReload")


def read_unit_properties(names: list[str], properties: str) -> dict[str, Properties]:
    """Return the comma-separated ``properties`` of each unit, by unit name. Raises NoAnswerError.

    A timestamp has the form ``@1700000000``, in Unix time.
    """
    if not names:
        return {}
    result = ask(["systemctl", "show", "--timestamp=unix", "-p", properties, "--", *names])
    if not result.ok and not result.stdout:
        raise NoAnswerError(result.failure)
    blocks = result.stdout.strip().split("\n\n")
    return {name: _parse_properties(block) for name, block in zip(names, blocks, strict=False)}


def _parse_properties(block: str) -> Properties:
    return dict(line.split("=", 1) for line in block.splitlines() if "=" in line)
