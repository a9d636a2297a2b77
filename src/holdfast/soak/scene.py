"""A step at work: its command is given, disturbed, and given again."""

import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from holdfast.model.errors import Exit
from holdfast.soak import cluster_file
from holdfast.soak.errors import SoakError
from holdfast.soak.ledger import Ledger
from holdfast.soak.operator import COMMAND_TIMEOUT_S, Operator, ends_within
from holdfast.soak.plan import Disturbance, Kind, Step

# So long a person lets a server start before giving a command again, and longer if members are down.
# Some faults need that command to heal.
SETTLE_S = 30.0
# The same while a site is off: then the cluster cannot become healthy.
BOOT_S = 15.0


@dataclass(frozen=True, slots=True)
class Scene:
    """A step at work. ``notes``: what has really happened, for its line in the report. ``lost``: stay off."""

    step: Step
    operator: Operator
    ledger: Ledger
    notes: list[str] = field(default_factory=list)
    lost: frozenset[str] = frozenset()

    @property
    def till(self) -> str:
        """The till that the step is about."""
        return self.step.pick(self.ledger.orders)

    @property
    def database(self) -> str:
        """That till's database."""
        return cluster_file.tills(self.operator.spec)[self.till]

    @property
    def host(self) -> str:
        """The host that the step is about."""
        return self.step.pick(set(self.operator.hosts) - self.lost)

    def command(self, *words: str, usual_s: float, env: Mapping[str, str] | None = None) -> bool:
        """Give the step's command. If it fails by the step's disturbance, give it once more and return True.

        ``usual_s``: how long it takes with three hosts. With fewer, the disturbance must come sooner.
        """
        after_s = usual_s * min(1.0, len(self.operator.hosts) / 3 + 0.1) * self.step.share
        if self.step.disturbance and self._survives(words, after_s, env):
            return False
        if self.step.disturbance and self.step.kind is Kind.ROLLBACK and "\nreleased." in self.operator.last_output:
            # It was killed after its last word. Another one would go back further.
            return False
        try:
            self.operator.run(*words, env=env)
        except SoakError:
            # A server finishes what the killed command has begun, such as an installation. The refusal is right then.
            if self.step.disturbance is not Disturbance.KILL or "the plan is stale:" not in self.operator.last_output:
                raise
            self.notes.append("the next plan was stale")
            self.operator.run(*words, env=env)
        return bool(self.step.disturbance)

    def _survives(self, words: tuple[str, ...], after_s: float, env: Mapping[str, str] | None) -> bool:
        operator, lab, host = self.operator, self.operator.lab(), self.host
        with operator.started(*words, env=env) as process:
            if (code := ends_within(process, after_s)) == Exit.LOCKED:
                self.notes.append("it met the lock of the step before, and was not disturbed")
                return False
            if code:
                raise operator.failure(words, code)
            if code is not None:
                self.notes.append("it was done before the disturbance")
                return True
            if self.step.disturbance is Disturbance.KILL:
                self.notes.append(f"killed after {after_s:.0f} s")
                return False
            self.notes.append(f"{host} lost power after {after_s:.0f} s")
            lab.power_off(host)
            lab.power_on(host)
            if (code := ends_within(process, COMMAND_TIMEOUT_S)) is None:
                raise operator.failure(words, code)
        if self.lost:
            time.sleep(BOOT_S)
        elif not all(" is degraded: " in each for each in operator.complaints(SETTLE_S)):
            operator.complaints(SETTLE_S)
        # A single host forgets at a boot that it may serve without the other site.
        return code == 0 and not self.lost
