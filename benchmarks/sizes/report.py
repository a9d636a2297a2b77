"""The section of docs/measured.md, from saved results."""

from collections.abc import Iterator, Sequence

from benchmarks import page
from benchmarks.sizes.files import REFERENCE_FILES
from benchmarks.sizes.results import Result

TITLE = "Real data sizes"
# What each part is extrapolated to, and that size as a multiple of the reference size.
SCALED_PARTS = {"files": ("a million files", 20), "postgres": ("100 GB", 50), "mariadb": ("100 GB", 50)}
MISSING = "–"
INTRODUCTION = """\
`python -m benchmarks.sizes`, once for each size, on three lab machines that share one disk. No command got
`--timeout`. *Ratio*: to the plain tool in the same run. *Memory*: the peak of the operator's command, and of our
largest program on a server. *Gap*: the longest that another application waited, at four writes a second. These three
are of the larger size. *Growth*: from the smaller size to the larger. `rsync` and `restic` use one ordinary disk.
The second import and incremental backups follow a change of 1 %.

**The last column is not measured**: it extends the line through both sizes."""


def number(value: float | None) -> str:
    """Return a figure with two or three significant digits."""
    if value is None:
        return MISSING
    return f"{value:,.0f}" if value >= 10 else f"{value:.1f}" if value >= 1 else f"{value:.2g}"


def ratio(numerator: float | None, denominator: float | None) -> str:
    """Return a quotient such as ``1.5×``."""
    return f"{number(numerator / denominator)}×" if numerator and denominator else MISSING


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
        ratio(shown.seconds, shown.plain_s),
        f"{number(shown.operator_mb)}, {number(shown.server_mb)}",
        number(shown.write_gap_s),
        ratio(large.seconds, small.seconds),
        f"{ratio(large.operator_mb, small.operator_mb)}, {ratio(large.server_mb, small.server_mb)}",
        extrapolate(small, large, target_scale),
    )


def import_rates(results: Sequence[Result]) -> Iterator[str]:
    """Yield a sentence for each size about the first and the second import of files."""
    second_s = {result.scale: result.seconds for result in results if result.operation == "second-import"}
    for first in results:
        if first.operation == "import" and first.seconds:
            rate = REFERENCE_FILES * first.scale / first.seconds
            yield f"{first.data}: {number(rate)} a second."
            if first.scale in second_s:
                yield f"The second import takes {ratio(second_s[first.scale], first.seconds)} the first."


def scaled_section(part: str, results: Sequence[Result]) -> Iterator[str]:
    """Yield the paragraphs of a part, for its two largest sizes."""
    target, target_scale = SCALED_PARTS[part]
    scales = [0.0, *sorted({result.scale for result in results})][-2:]
    results = [result for result in results if result.scale in scales]
    saved = {(result.operation, result.scale): result for result in results}
    rows = []
    for operation in dict.fromkeys(result.operation for result in results):
        small, large = (saved.get((operation, scale), Result(part, operation, scale)) for scale in scales)
        rows.append(scaled_row(small, large, target_scale))
    sizes = (saved["import", scale].data for scale in scales if ("import", scale) in saved)
    yield f"### {part}: {', and '.join(sizes)}"
    if not scales[0]:
        yield f"Measured at one size only: {scales[1]:g} times the reference size."
    head = ("operation", "both sizes (s)", "plain tool (s)", "ratio", "memory (MB)", "gap (s)", "growth of time")
    yield page.table((*head, "of memory", f"*{target}*"), rows)
    if part == "files":
        yield "\n".join(import_rates(results))


def unscaled_section(results: Sequence[Result]) -> Iterator[str]:
    """Yield the paragraphs of the parts that have one size."""
    newest = {result.operation: result for result in results}
    rows = [
        (
            name,
            result.data,
            seconds(result),
            result.plain_tool,
            number(result.plain_s),
            ratio(result.seconds, result.plain_s),
        )
        for name, result in newest.items()
    ]
    yield "### Uploads and the page cache"
    yield page.table(("operation", "data", "time (s)", "compared with", "its time (s)", "ratio"), rows)
    yield "*Behind*: with `write_behind`."
    if pages := newest.get("anonymous-pages"):
        factor = ratio(pages.plain_s, pages.seconds)
        yield f"With the page cache, WordPress serves {factor} the requests a second of one server without a cache."


def render(results: Sequence[Result]) -> str:
    """Return the section's text."""
    paragraphs = [INTRODUCTION, "† Measured at the smaller size only. ‡ The leader was another one afterwards."]
    for part in SCALED_PARTS:
        if own := [result for result in results if result.part == part]:
            paragraphs += scaled_section(part, own)
    if unscaled := [result for result in results if result.part not in SCALED_PARTS]:
        paragraphs += unscaled_section(unscaled)
    return "\n\n".join(paragraphs)
