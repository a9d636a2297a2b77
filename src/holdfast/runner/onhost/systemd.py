"""What systemd says of units."""

from holdfast.runner.onhost.processes import Unanswered, ask

Properties = dict[str, str]


def unit_states(names: list[str]) -> dict[str, Properties]:
    """Return the state of units: UnitFileState is "" for one that does not exist. Raises Unanswered."""
    return unit_facts(names, "Id,ActiveState,UnitFileState,LoadState,NeedDaemonReload")


def unit_facts(names: list[str], properties: str) -> dict[str, Properties]:
    """Return properties of units; times are seconds since 1970, after an ``@``. Raises Unanswered."""
    if not names:
        return {}
    done = ask(["systemctl", "show", "--timestamp=unix", "-p", properties, "--", *names])
    if not done.ok and not done.stdout:
        raise Unanswered(done.failure)
    blocks = done.stdout.strip().split("\n\n")
    found = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in blocks]
    return dict(zip(names, found, strict=False))
