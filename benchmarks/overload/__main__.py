"""What visitors get from a site that has too many of them, with this version, with 2.0, and with a tuned HAProxy.

Each result is printed as soon as it is known. The exit code is 1 if this version has missed a target.
"""

import argparse
import asyncio
import resource
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from benchmarks import steal
from benchmarks.ordinary import leader_without_address
from benchmarks.overload import calm, crowds
from benchmarks.overload.contenders import CONTENDERS, CURRENT, OLD, Edge
from benchmarks.overload.crowds import Trial
from benchmarks.overload.lab import CrowdLab, running_lab
from benchmarks.overload.report import TITLE, Results, format_section
from benchmarks.overload.results import Figure, Result
from benchmarks.overload.sites import NODE, SITES, Site
from benchmarks.plan import CommandError, healthy, publish, say
from holdfast.testing.load.crowd import ONSET_S

PEAKS = ("1.5", "3", "10")
PARTS = ("capacity", *PEAKS, "slow-page", "crawler", "slow-requests", "time", "death", "uneven")
# The contenders are timed in turns, so that a change in the computer's speed hits all alike.
TIMED_ROUNDS = 2


class Benchmark:
    """The chosen measurements in one lab. Methods raise CommandError."""

    def __init__(self, lab: CrowdLab, args: argparse.Namespace) -> None:
        self._lab, self._args = lab, args
        self.edge, self.results = Edge(lab), Results(lab.folder)
        self._contenders: Sequence[str] = args.contender or CONTENDERS

    def measure(self, parts: Sequence[str], sites: Sequence[Site]) -> Iterator[Result]:
        """Yield the results. All contenders meet one part of one site in a row, so that they are comparable."""
        for site in sites:
            if "capacity" in parts or not self._capacity_file(site).exists():
                yield self._measure_capacity(site, OLD)
            for part in parts:
                yield from self._measure_part(part, site)

    def _measure_part(self, part: str, site: Site) -> Iterator[Result]:
        if part == "capacity":
            yield from (self._measure_capacity(site, name) for name in self._contenders if name != OLD)
        elif part == "time":
            yield from self._compare_times(site)
        elif part == "death":
            yield from (self._measure_death(site, name) for name in self._contenders)
        elif part == "uneven" and CURRENT in self._contenders:
            # A release needs the edge of its own version.
            trial = self._begin(site, CURRENT)
            healthy(self._lab.folder, members_only=True)
            yield asyncio.run(calm.measure_uneven_traffic(trial, 60 * self._args.minutes))
        elif part == "slow-requests" and site is NODE:
            yield from (asyncio.run(calm.measure_slow_requests(self._begin(site, name))) for name in self._contenders)
        elif part in PEAKS:
            for name in self._contenders:
                yield asyncio.run(crowds.measure_peak(self._begin(site, name), float(part)))
        elif part in ("slow-page", "crawler"):
            measure = crowds.measure_crawler if part == "crawler" else crowds.measure_slow_page
            yield from (asyncio.run(measure(self._begin(site, name))) for name in self._contenders)

    def _capacity_file(self, site: Site) -> Path:
        return self._lab.folder / f"capacity-{site.name}"

    def _begin(self, site: Site, contender: str) -> Trial:
        self.edge.use_afresh(contender)
        file = self._capacity_file(site)
        capacity_per_s = float(file.read_text()) if file.exists() else 0.0
        return Trial(self._lab, site, contender, capacity_per_s, self._args.warm, self._args.seconds)

    def _measure_capacity(self, site: Site, contender: str) -> Result:
        per_s = asyncio.run(crowds.measure_capacity(self._begin(site, contender)))
        if not per_s:
            raise CommandError(f"{site.name} has served nothing behind {contender}")
        # 2.0 sets no limit. A balancer whose limit is too low must not lower its own targets.
        if contender == OLD:
            self._capacity_file(site).write_text(f"{per_s}\n")
        return Result("capacity", site.name, contender, (Figure("requests a second", f"{per_s:.1f}"),))

    def _measure_death(self, site: Site, contender: str) -> Result:
        self.edge.use(CURRENT)
        victim = leader_without_address(self._lab.folder, site.store)
        result = asyncio.run(crowds.measure_death(self._begin(site, contender), victim))
        self.edge.use(CURRENT)
        healthy(self._lab.folder, members_only=True)
        return result

    def _compare_times(self, site: Site) -> Iterator[Result]:
        times_s: dict[str, dict[str, list[float]]] = {name: {} for name in (OLD, *self._contenders)}
        for name in list(times_s) * TIMED_ROUNDS:
            trial = replace(self._begin(site, name), length_s=self._args.seconds / TIMED_ROUNDS)
            for kind, new_times_s in asyncio.run(calm.time_requests(trial)).items():
                times_s[name].setdefault(kind, []).extend(new_times_s)
        for name, own_times_s in times_s.items():
            yield Result("below capacity", site.name, name, calm.judge_times(own_times_s, times_s[OLD]))


def parse_arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.overload", description=__doc__)
    parser.add_argument("--part", nargs="+", choices=PARTS, default=PARTS, help="a number is a multiple of capacity")
    parser.add_argument("--application", nargs="+", choices=SITES, default=list(SITES))
    parser.add_argument("--contender", nargs="+", choices=CONTENDERS)
    parser.add_argument("--seconds", type=float, default=60, help="the length of a peak, or of another event")
    parser.add_argument("--warm", type=float, default=15, help="the seconds of usual traffic before an event")
    parser.add_argument("--minutes", type=float, default=30, help="the length of the uneven traffic")
    parser.add_argument(
        "--keep",
        type=Path,
        metavar="FOLDER",
        help="keep the lab, its capacities and its results here for further runs; `holdfast lab down` there ends it",
    )
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    args = parser.parse_args()
    if args.seconds < ONSET_S + 1 or args.warm < 1:
        parser.error(f"--seconds must be at least {ONSET_S + 1:g}, and --warm at least 1")
    return args


def main() -> int:
    """Measure, print the results, and return 1 if this version has missed a target."""
    args, missed = parse_arguments(), list[Result]()
    # Each waiting visitor has a connection.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)

    def section() -> str:
        with running_lab(args.keep and args.keep.resolve()) as lab:
            benchmark, ticks = Benchmark(lab, args), steal.ticks_of(steal.STAT.read_text())
            for result in benchmark.measure(args.part, [SITES[name] for name in args.application]):
                benchmark.results.add(result)
                earlier_ticks, ticks = ticks, steal.ticks_of(steal.STAT.read_text())
                if (stolen_share := steal.share(earlier_ticks, ticks)) > 0.02:
                    say(f"  other users of the computer took {stolen_share:.0%} of the processors")
                if result.contender == CURRENT and not all(figure.is_met for figure in result.figures):
                    missed.append(result)
            benchmark.edge.use(CURRENT)
            return format_section(benchmark.results.all)

    publish(TITLE, section, to_page=args.page)
    for result in missed:
        say(f"missed: {result.title}, {result.application}")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
