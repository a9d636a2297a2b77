"""The environment in which drills run: the lab of a cluster file, or real servers that allow drills."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from holdfast.cli.progress import Progress
from holdfast.cli.terminal import on_interrupt
from holdfast.core.contract.hooks.faults import HYPERVISOR
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.lock import measurement_lock
from holdfast.core.opening import address_of, authority_file, closing_wire, is_lab, refuse_real_addresses
from holdfast.ssh.client import connect
from holdfast.ssh.connection import Wire
from holdfast.ssh.local import LocalWire
from holdfast.state import authority
from holdfast.state.history import Run, record_run
from holdfast.state.vault import Vault
from holdfast.testing.drills.environment import Environment
from holdfast.testing.drills.faults.catalogue import faults_of
from holdfast.testing.drills.maintenance_steps import maintenance_of
from holdfast.testing.drills.priority import raised_priority
from holdfast.testing.lab.hypervisor import LabHypervisor
from holdfast.testing.lab.lab import Lab, lab_obstacle
from holdfast.testing.lab.steps import lab_of

# Some drills freeze a machine, which then answers no SSH keepalives. The connection must outlive the freeze.
KEEPALIVE_TIMEOUT_S = 150.0


def find_lab(file: Path, design: Design) -> Lab | None:
    """Return the lab that runs the machines of a cluster file, or None if they are real servers."""
    if lab_obstacle() is not None:
        return None
    lab = lab_of(file, design)
    return lab if any(machine.power != "absent" for machine in lab.status()) else None


def environment_of(file: Path, design: Design) -> Environment:
    """Return the drill environment of a cluster.

    Raises RunError if the spec does not allow drills, VaultError, and the errors of `refuse_real_addresses`.
    """
    refuse_real_addresses(file, design.spec)
    lab = find_lab(file, design)
    if lab is None and not design.spec.drills_allowed and is_lab(file):
        raise RunError(lab_obstacle() or "the lab has no machines: run holdfast lab up")
    if lab is None and not design.spec.drills_allowed:
        raise RunError(
            f"{file}: these are real servers, and the file does not allow drills on them; "
            "allow it with `drills: {allowed: true}`, or try it in a lab first: holdfast lab copy"
        )
    vault, progress = Vault.beside(file), Progress(sys.stderr)

    async def open_wire(target: str) -> Wire:
        if target == HYPERVISOR:
            return LocalWire()
        return await connect(replace(address_of(file, design.spec, target), keepalive_timeout_s=KEEPALIVE_TIMEOUT_S))

    return Environment(
        design=design,
        faults={fault.name: fault for fault in faults_of(design)},
        connect=open_wire,
        hypervisor=LabHypervisor(lab.plan) if lab else None,
        secrets=vault.values_for(design, authority.now()),
        secret_names=vault.secret_names(),
        ca=authority_file(file),
        say=progress.say,
        show_status=progress.live,
        maintenance=maintenance_of(file, design),
        max_outage_s=design.spec.drills_stop_s,
    )


@contextmanager
def record_experiment(file: Path, verb: str, digest: str, interrupt_message: str) -> Iterator[Run]:
    """Record a drill or load test in the history.

    While the block runs, other drills and load tests are locked out, and this process has a raised CPU priority.
    ``interrupt_message`` is printed on Ctrl-C. Raises LockedError.
    """
    with (
        measurement_lock(file, verb),
        on_interrupt(interrupt_message),
        record_run(file, verb, digest) as run,
        raised_priority(),
    ):
        yield run


async def fetch_package_versions(environment: Environment) -> dict[str, str]:
    """Return the installed version of every Debian package in the design, collected from all hosts."""
    packages = environment.design.packages()
    versions: dict[str, str] = {}
    for host in environment.design.spec.hosts:
        async with closing_wire(await environment.connect(host.name)) as wire:
            result = await wire.run(("dpkg-query", "-W", "-f", "${Package} ${Version}\\n", *packages))
        # Packages missing on this host only cause errors on stderr; another host may have them.
        versions |= dict(line.split(" ", 1) for line in result.stdout.splitlines() if line.partition(" ")[2])
    return dict(sorted(versions.items()))
