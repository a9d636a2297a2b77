"""The result of one operation, and the JSON Lines file that collects the results of several runs."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(slots=True)
class Result:
    """One operation at one size. Figures that were not measured are None.

    ``recovery_s``: from the end of the operation until the cluster was healthy. ``operator_mb`` and ``server_mb``:
    the peak resident memory of the operator's command, and of the largest of our Python programs on a server.
    ``plain_s``: the time of ``plain_tool``. ``output``: the end of what our last command printed.
    """

    part: str
    operation: str
    scale: float
    seconds: float | None = None
    recovery_s: float | None = None
    operator_mb: float | None = None
    server_mb: float | None = None
    write_gap_s: float | None = None
    leader_changed: bool | None = None
    plain_tool: str = ""
    plain_s: float | None = None
    data: str = ""
    error: str = ""
    output: str = ""

    def summary(self) -> str:
        """Return the figures in one line, and the error below it."""
        fields = {name: value for name, value in asdict(self).items() if value not in (None, "")}
        figures = (
            f"{name}={round(value, 2) if isinstance(value, float) else value}"
            for name, value in fields.items()
            if name not in ("part", "operation", "scale", "error", "output")
        )
        failure = f"\nFAILED: {self.error}" if self.error else ""
        return f"{self.part} {self.operation} at {self.scale:g}: {' '.join(figures)}{failure}"


def append(path: Path, result: Result) -> None:
    """Add a result to the file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(json.dumps(asdict(result)) + "\n")


def load(path: Path) -> list[Result]:
    """Return the newest result of each operation and size."""
    results = (Result(**json.loads(line)) for line in path.read_text().splitlines())
    return list({(result.part, result.operation, result.scale): result for result in results}.values())
