"""The section of docs/measured.md, from saved results."""

from collections.abc import Iterator, Sequence

from benchmarks import page
from benchmarks.sizes.results import Result

TITLE = "Real data sizes"
# What each part is extrapolated to, and that size as a multiple of the reference size.
SCALED_PARTS = {"files": ("a million files", 20), "postgres": ("100 GB", 50), "mariadb": ("100 GB", 50)}
MISSING = "–"
HEAD = ("operation", "both sizes (s)", "plain tool (s)", "gap (s)", "extended")
INTRODUCTION = """\
`python -m benchmarks.sizes`, once for each size, on three lab machines that share one disk. No command got
`--timeout`. Plain tool and gap are of the larger size. `rsync` and `restic` use one ordinary disk. *Gap*: the
longest that another application waited, at four writes a second. The second import and incremental backups follow a
change of 1 %. *Behind*: with `write_behind`. † Measured at the smaller size only. ‡ The leader changed.

**The last column is not measured**: it extends the line through both sizes."""


def number(value: float | None) -> str:
    """Return a figure with two or three significant digits."""
    if value is None:
        return MISSING
    return f"{value:,.0f}" if value >= 10 else f"{value:.1f}" if value >= 1 else f"{value:.2g}"


def seconds(result: Result) -> str:
    """Return the time of an operation, and whether something failed."""
    if result.error:
        return "failed" if result.seconds is None else f"{number(result.seconds)}, then failed"
    return number(result.seconds)


def extrapolate(small: Result, large: Result, scale: float) -> str:
    """Return the time at another scale, on the line through two results. It never falls with the size."""
    if small.seconds is None or large.seconds is None:
        return MISSING
    slope = max(large.seconds - small.seconds, 0) / (large.scale - small.scale)
    total_s = large.seconds + slope * (scale - large.scale)
    unit, unit_s = ("h", 3600) if total_s >= 3600 else ("min", 60) if total_s >= 60 else ("s", 1)
    return f"*{number(total_s / unit_s)} {unit}*"


def scaled_row(small: Result, large: Result, target_scale: float) -> tuple[str, ...]:
    """Return the row of one operation."""
    shown = large if large.seconds or large.error else small
    mark = "" if shown is large else "†"
    return (
        f"{large.operation}{mark}{'‡' if small.leader_changed or large.leader_changed else ''}",
        f"{seconds(small)}, {seconds(large)}",
        f"`{shown.plain_tool}` {number(shown.plain_s)}" if shown.plain_s else MISSING,
        number(shown.write_gap_s),
        extrapolate(small, large, target_scale),
    )


def scaled_rows(part: str, results: Sequence[Result]) -> Iterator[tuple[str, ...]]:
    """Yield a row that names a part's two largest sizes, and then the rows of its operations."""
    target, target_scale = SCALED_PARTS[part]
    scales = [0.0, *sorted({result.scale for result in results})][-2:]
    saved = {(result.operation, result.scale): result for result in results if result.scale in scales}
    sizes = (saved["import", scale].data for scale in scales if ("import", scale) in saved)
    yield (f"**{part}**", "; ".join(sizes), "", "", f"*{target}*")
    for operation in dict.fromkeys(operation for operation, _ in saved):
        small, large = (saved.get((operation, scale), Result(part, operation, scale)) for scale in scales)
        yield scaled_row(small, large, target_scale)


def render(results: Sequence[Result]) -> str:
    """Return the section's text."""
    rows: list[tuple[str, ...]] = []
    for part in SCALED_PARTS:
        if own := [result for result in results if result.part == part]:
            rows += scaled_rows(part, own)
    if unscaled := {result.operation: result for result in results if result.part not in SCALED_PARTS}:
        rows.append(("**uploads and page cache**", "one size", "", "", ""))
        rows += [
            (f"{name}, {result.data}", seconds(result), f"{result.plain_tool} {number(result.plain_s)}", "", "")
            for name, result in unscaled.items()
        ]
    operator_mb = number(max((result.operator_mb for result in results if result.operator_mb), default=None))
    server_mb = number(max((result.server_mb for result in results if result.server_mb), default=None))
    memory = (
        f"The operator's command used at most {operator_mb} MB of memory, "
        f"and our largest program on a server {server_mb} MB."
    )
    return f"{INTRODUCTION}\n\n{page.table(HEAD, rows)}\n\n{memory}"
