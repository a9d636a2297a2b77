"""Run the command of a step, disturb it, and run it again."""

import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from holdfast.common.errors import Exit
from scripts.soak import cluster_file
from scripts.soak.errors import SoakError
from scripts.soak.ledger import Ledger
from scripts.soak.operator import COMMAND_TIMEOUT_S, Operator, wait_for_exit
from scripts.soak.plan import Disturbance, Kind, Step

# The wait for a server to boot before a command is repeated; doubled if members are down.
# It is limited because some faults heal only through that command.
SETTLE_S = 30.0
# The same wait while a site is off, when the cluster cannot become healthy.
BOOT_S = 15.0


@dataclass(frozen=True, slots=True)
class Scene:
    """A running step. ``notes``: the events for its line in the report. ``lost``: hosts that must stay off."""

    step: Step
    operator: Operator
    ledger: Ledger
    notes: list[str] = field(default_factory=list)
    lost: frozenset[str] = frozenset()

    @property
    def till(self) -> str:
        """The till that the step targets."""
        return self.step.pick(self.ledger.orders)

    @property
    def database(self) -> str:
        """The database of that till."""
        return cluster_file.till_databases(self.operator.spec)[self.till]

    @property
    def host(self) -> str:
        """The host that the step targets."""
        return self.step.pick(set(self.operator.hosts) - self.lost)

    def command(self, *args: str, usual_s: float, env: Mapping[str, str] | None = None) -> bool:
        """Run the step's command. If the disturbance interrupts it, run it again and return True.

        ``usual_s`` is its usual duration with three hosts. With fewer hosts, the disturbance comes sooner.
        """
        delay_s = usual_s * min(1.0, len(self.operator.hosts) / 3 + 0.1) * self.step.share
        if self.step.disturbance and self._survives(args, delay_s, env):
            return False
        if self.step.disturbance and self.step.kind is Kind.ROLLBACK and "\nreleased." in self.operator.last_output:
            # The rollback was complete when it was killed. A second one would go back another release.
            return False
        try:
            self.operator.run(*args, env=env)
        except SoakError:
            # A server finishes the killed command's work, such as an installation, so the plan may rightly be stale.
            if self.step.disturbance is not Disturbance.KILL or "the plan is stale:" not in self.operator.last_output:
                raise
            self.notes.append("the next plan was stale")
            self.operator.run(*args, env=env)
        return bool(self.step.disturbance)

    def _survives(self, args: tuple[str, ...], delay_s: float, env: Mapping[str, str] | None) -> bool:
        operator, lab, host = self.operator, self.operator.lab(), self.host
        with operator.started(*args, env=env) as process:
            if (exit_code := wait_for_exit(process, delay_s)) == Exit.LOCKED:
                self.notes.append("it met the lock of the step before, and was not disturbed")
                return False
            if exit_code:
                raise operator.failure(args, exit_code)
            if exit_code is not None:
                self.notes.append("it was done before the disturbance")
                return True
            if self.step.disturbance is Disturbance.KILL:
                self.notes.append(f"killed after {delay_s:.0f} s")
                return False
            self.notes.append(f"{host} lost power after {delay_s:.0f} s")
            lab.power_off(host)
            lab.power_on(host)
            if (exit_code := wait_for_exit(process, COMMAND_TIMEOUT_S)) is None:
                raise operator.failure(args, exit_code)
        if self.lost:
            time.sleep(BOOT_S)
        elif not all(" is degraded: " in problem for problem in operator.complaints(SETTLE_S)):
            operator.complaints(SETTLE_S)
        # A reboot clears a single host's permission to serve without the other site.
        return exit_code == 0 and not self.lost
