"""False failovers: bad lines, short stops and busy processors for many minutes, and how often the lead changed.

Nothing here takes a leader away, so every change of the lead is one too many: that of the database, of the cache, and
of the floating address. What the watchers did is counted too: a doubt that is answered costs nothing, a fence delays
commits. A disturbance without the computer's own processors (strangers took them) is told, and made again. One that
this computer cannot make is named and left out.
"""

import argparse
import asyncio
import random
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path

from benchmarks import page
from benchmarks.plan import SPECS, CommandError, cluster, say
from benchmarks.steal import TOLERATED, StealMonitor
from holdfast.core.contract.hooks.faults import Targets
from holdfast.core.opening import cluster_of, open_design
from holdfast.core.status.judgement import HEALTHY
from holdfast.ssh.connection import WireError
from holdfast.testing.demo.steps import leading_host
from holdfast.testing.drills.environment import Environment
from holdfast.testing.drills.environment_of_file import environment_of
from holdfast.testing.drills.faults.injector import InjectionError, Injector
from holdfast.testing.lab import freezer, partitions
from holdfast.testing.lab.computer import run
from holdfast.testing.lab.hypervisor import LabHypervisor
from holdfast.testing.lab.lab import lab_obstacle
from holdfast.testing.lab.plan import LabError, LabPlan

SPEC = SPECS[3]
# A stop that must not be taken for a death, and how often one machine or another has it.
STOP_S, STOP_EVERY_S = 0.8, 4.0
HEALTHY_WITHIN_S = 120.0
# For how long all disturbances together wait for processors (s), and how often one without them is made again.
REST_S, AGAIN = 1800.0, 2
# Lines that tell of a change of the lead: in which journal, and which words.
TOLD = {
    "cache": ("valkey-sentinel.service", "+switch-master"),
    "address": ("keepalived.service", "Entering MASTER STATE"),
}
TITLES = ("database", "cache", "address")
TITLE = "Disturbances that must not move anything"
MEANING = """\
`python -m benchmarks.false_failovers`: three lab machines at rest, with `early_failover`. *Database*, *cache*,
*address*: how often each moved to another server, though none had died. The address has to move 0.6 s after a death,
so it also moves after a stop of 0.8 s. *Watchers*: what `holdfast-watch` did; an answered doubt is harmless."""
COUNTED = ("doubts", "answers", "fences", "deposes", "kills", "process_deaths")


@dataclass(frozen=True, slots=True)
class Disturbance:
    """What disturbs the cluster for a while.

    ``faults``: on all hosts, or on that of the database's leader alone; ``stops``: machines stand still in turn.
    """

    name: str
    faults: tuple[str, ...] = ()
    stops: bool = False
    leader_only: bool = False


DISTURBANCES = (
    Disturbance("5 % of all frames lost", ("machine-loss-5",)),
    Disturbance("30 % of the leader's frames lost", ("machine-loss-30",), leader_only=True),
    Disturbance("30 % of all frames lost", ("machine-loss-30",)),
    Disturbance(f"machines stop for {STOP_S} s", stops=True),
    Disturbance("no processor is free", ("machine-cpu",)),
    Disturbance("the leader's disk is slow", ("machine-slow-disk",), leader_only=True),
    Disturbance("5 % lost, stops, no processor", ("machine-loss-5", "machine-cpu"), stops=True),
)


@dataclass(frozen=True, slots=True)
class Row:
    """What one disturbance did: how often each lead changed, and what the watchers did about it.

    ``taken``: the largest share of the computer's processors that strangers took in ten seconds.
    """

    name: str
    lasted_s: float
    changes: dict[str, int]
    did: dict[str, int]
    stops_s: tuple[float, ...]
    healthy_after_s: float
    taken: float = 0.0


class Trial:
    """A cluster that is disturbed in one way after the other."""

    def __init__(self, file: Path, seed: int) -> None:
        self.design = open_design(file)
        self.environment: Environment = environment_of(file, self.design)
        self.cluster = cluster_of(file, self.design)
        self.injector = Injector(self.environment.connect)
        self.draw = random.Random(seed)
        self.hosts = tuple(host.name for host in self.design.spec.hosts)

    def obstacle(self, disturbance: Disturbance) -> str:
        """Return why there can be no such disturbance here, "" when there can."""
        hypervisor, needs = (
            self.environment.hypervisor,
            (need for name in disturbance.faults for need in self.environment.faults[name].needs),
        )
        return next((why for need in needs if hypervisor and (why := hypervisor.unavailable_reason(need))), "")

    async def healthy(self) -> float:
        """Wait until all is well; return how long that took (s). Raises CommandError."""
        begun = time.monotonic()
        while (status := await self.cluster.status()).health != HEALTHY:
            if time.monotonic() - begun > HEALTHY_WITHIN_S:
                raise CommandError(f"the cluster is not healthy after {HEALTHY_WITHIN_S:g} s: {status.health}")
            await asyncio.sleep(1.0)
        return time.monotonic() - begun

    async def leader(self) -> str:
        """Return the host that leads the database."""
        return leading_host(self.design, await self.cluster.status())

    async def timeline(self) -> int:
        """Return the timeline of the database: it grows by one with every new leader."""
        status = await self.cluster.status()
        return max(int(reading.facts["timeline"]) for _, reading in status.members if "timeline" in reading.facts)

    async def printed(self, argv: tuple[str, ...]) -> list[str]:
        """Run a command on every host, and return what each printed."""
        found = []
        for host in self.hosts:
            wire = await self.environment.connect(host)
            try:
                found.append((await wire.run(argv)).stdout)
            finally:
                await wire.close()
        return found

    async def counts(self) -> Counter[str]:
        """Return what all watchers have done since they were started."""
        found: Counter[str] = Counter()
        for text in await self.printed(("cat", "/run/holdfast-watch/metrics.prom")):
            for line in text.splitlines():
                name, _, value = line.partition(" ")
                word = name.removeprefix("holdfast_watch_").removesuffix("_total")
                if word in COUNTED:
                    found[word] += int(float(value))
        return found

    async def told(self, since_s: float) -> dict[str, int]:
        """Return how often journals tell of a change of a lead, since a time of the clock."""
        found: dict[str, list[int]] = {}
        for name, (unit, words) in TOLD.items():
            argv = ("journalctl", f"--unit={unit}", f"--since=@{since_s:.0f}", "--output=cat", "--no-pager")
            found[name] = [text.count(words) for text in await self.printed(argv)]
        # Every sentinel tells of each change, but of the address only its new holder.
        return {"cache": max(found["cache"]), "address": sum(found["address"])}

    async def under(self, disturbance: Disturbance, length_s: float) -> Row:
        """Keep a disturbance up for a while, and count. Raises CommandError, InjectionError."""
        await self.healthy()
        before, counted, begun = await self.timeline(), await self.counts(), time.monotonic()
        since_s = time.time()
        targets = Targets((await self.leader(),) if disturbance.leader_only else self.hosts, self.hosts)
        injections = [
            injection
            for name in disturbance.faults
            for injection in self.environment.faults[name].injections(targets, self.environment.hypervisor)
        ]
        ids = [f"calm-{number}" for number in range(len(injections))]
        try:
            await asyncio.gather(
                *(
                    self.injector.inject(injection, id, length_s + 60)
                    for injection, id in zip(injections, ids, strict=True)
                )
            )
            stops_s = await self._stops(begun + length_s) if disturbance.stops else ()
            await asyncio.sleep(max(0.0, begun + length_s - time.monotonic()))
            if not all(await asyncio.gather(*(self.injector.evidence(injection) for injection in injections))):
                raise CommandError(f"{disturbance.name}: no evidence of the disturbance")
        finally:
            await self.injector.heal_all()
        lasted_s = time.monotonic() - begun
        healthy_after_s = await self.healthy()
        did = {name: count for name, count in (await self.counts() - counted).items() if count}
        changes = {"database": await self.timeline() - before, **await self.told(since_s)}
        return Row(disturbance.name, lasted_s, changes, did, stops_s, healthy_after_s)

    async def _stops(self, until: float) -> tuple[float, ...]:
        """Stop machines in turn; return how long each was silent at most."""
        lasted_s = list[float]()
        if not isinstance(self.environment.hypervisor, LabHypervisor):
            raise CommandError("machines can be stopped in a lab only")
        while time.monotonic() < until:
            lasted_s.append(
                await asyncio.to_thread(stop, self.environment.hypervisor.plan, self.draw.choice(self.hosts))
            )
            await asyncio.sleep(STOP_EVERY_S - STOP_S)
        return tuple(lasted_s)


def stop(plan: LabPlan, host: str) -> float:
    """Let a machine stand still, and return for how long it was silent at most (s). Raises LabError.

    Not as an injection: its commands start programs, and a stop must not last half as long again as it should.
    """
    silence, begun = partitions.drop_all_frames(plan, host), time.monotonic()
    try:
        run(silence.inject)
        freezer.run_freezer("freeze", plan.name, host)
        time.sleep(max(0.0, begun + STOP_S - time.monotonic()))
    finally:
        # Frames first: who goes on finds in its queue what came in the last moment, as after a real stop.
        try:
            run(silence.heal)
        finally:
            freezer.run_freezer("thaw", plan.name, host)
    return time.monotonic() - begun


async def measure(file: Path, disturbances: Sequence[Disturbance], length_s: float, seed: int) -> list[Row]:
    """Disturb a cluster in every way, one after the other."""
    trial, rows, steal = Trial(file, seed), list[Row](), StealMonitor(REST_S)
    try:
        for disturbance in disturbances:
            if why := trial.obstacle(disturbance):
                say(f"{disturbance.name}: left out, {why}")
                continue
            for _ in range(AGAIN + 1):
                await asyncio.to_thread(steal.rest)
                rows.append(replace(await trial.under(disturbance, length_s), taken=steal.stolen_share()))
                if rows[-1].taken <= TOLERATED:
                    break
            # After each: a benchmark that is broken off has shown something all the same.
            say(table(rows))
    finally:
        await trial.injector.close()
    return rows


def table(rows: Sequence[Row]) -> str:
    """Return all disturbances as a table."""
    head = ("disturbance", "lasted (s)", *TITLES, "stops", "healthy again after (s)", "taken", "watchers")
    return page.table(head, map(_cells, rows))


def _cells(row: Row) -> tuple[str, ...]:
    stops = f"{len(row.stops_s)} of up to {max(row.stops_s):.2f} s" if row.stops_s else "none"
    did = ", ".join(f"{count} {name}" for name, count in sorted(row.did.items())) or "nothing"
    moved = (str(row.changes[name]) for name in TITLES)
    return (row.name, f"{row.lasted_s:.0f}", *moved, stops, f"{row.healthy_after_s:.1f}", f"{row.taken:.0%}", did)


def main() -> int:
    """Measure, print the table, and return 1 when the lead of the database changed."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--minutes", type=float, default=20.0, help="for all disturbances together")
    names = [disturbance.name for disturbance in DISTURBANCES]
    parser.add_argument(
        "--disturbances",
        nargs="+",
        default=names,
        choices=names,
        metavar="NAME",
        help=", ".join(names).replace("%", "%%"),
    )
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--file", type=Path, help="the cluster file of a lab that is up and stays")
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()
    if reason := lab_obstacle():
        sys.exit(reason)
    disturbances = [disturbance for disturbance in DISTURBANCES if disturbance.name in chosen.disturbances]
    length_s = 60 * chosen.minutes / len(disturbances)
    try:
        with nullcontext(chosen.file.parent) if chosen.file else cluster(3, SPEC) as folder:
            rows = asyncio.run(measure(chosen.file or folder / "cluster.yaml", disturbances, length_s, chosen.seed))
    except (CommandError, InjectionError, LabError, WireError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("broken off")
    sys.stdout.write(f"{table(rows)}\n")
    if chosen.page:
        page.write(TITLE, f"{MEANING}\n\n{table(rows)}")
    return 1 if any(row.changes["database"] for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
