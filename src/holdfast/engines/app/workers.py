"""An application's background programs: workers on every host or on one at a time, and scheduled jobs.

Some programs must run on only one host at a time: jobs, *single* workers (those with the option ``single: true``),
and, if the whole application has that option, its web server and all its workers. These programs belong to one
systemd target. Each host runs a *guard* (`service/single.py`), and the guard that holds a lock in the dcs starts
that target.
"""

import json
from collections.abc import Iterator

from holdfast.config.fields import duration_seconds
from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.kinds import LockTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Unit, systemd_unit, value_mark
from holdfast.core.contract.programs import code_digest_file, launcher_file
from holdfast.core.contract.task import Task
from holdfast.core.contract.templates import render
from holdfast.engines.app.background import JOB_STOP_S, Worker, site_stop_s
from holdfast.engines.app.instance import instance_parts, instance_settings, move_task
from holdfast.engines.app.spec import (
    AppOptions,
    app_name,
    app_unit,
    program_path,
    unmigrated_file,
    web_unit,
    working_dir,
)
from holdfast.engines.app.units import UnitRole, ports_drop_in, render_app_unit

# How long a restart may take when it has nothing to wait for.
RESTART_S = 120


def workers_by_unit(layer: Layer, *, single: bool) -> dict[str, Worker]:
    """Return either the single workers or the workers that run on every host, by the name of their unit."""
    options = AppOptions.of(layer)
    return {
        f"{app_name(layer)}-worker-{name}.service": worker
        for name, worker in options.workers.items()
        if (worker.single or options.single) == single
    }


def _job_units(layer: Layer, name: str) -> tuple[str, str]:
    """Return a job's unit, and the template for runs that begin while an earlier one has background processes."""
    return f"{app_name(layer)}-job-{name}.service", f"{app_name(layer)}-job-{name}@.service"


def guard_unit_name(layer: Layer) -> str:
    """Return the name of the service that decides whether this host runs the single workers and jobs."""
    return f"{app_name(layer)}-single.service"


def find_guard_unit(context: Context) -> str:
    """Return the name of the guard's service; "" if the application needs none."""
    return guard_unit_name(context.layer) if AppOptions.of(context.layer).needs_dcs else ""


def single_target_name(layer: Layer) -> str:
    """Return the name of the target that groups the single workers and jobs."""
    return f"{app_name(layer)}-single.target"


def guard_command(layer: Layer) -> tuple[str, str]:
    """Return the command that runs the guard: the path of its program, and the path of its settings."""
    return program_path(layer, "single"), f"/etc/holdfast/{app_name(layer)}-single/settings.json"


def switch_over(context: Context, target_host: str) -> Task:
    """Return the task that moves an application with the option ``single`` to ``target_host``; see `move_task`."""
    return move_task(context, guard_command(context.layer), target_host, restart_timeout_s(context.layer))


def restart_timeout_s(layer: Layer) -> float:
    """Return how long a restart may take: the slowest worker stops first, then the requests end, then the server."""
    options = AppOptions.of(layer)
    return RESTART_S + max((worker.stop_s for worker in options.workers.values()), default=0) + 2 * options.stop_s


def worker_parts(context: Context) -> Iterator[Part]:
    """Yield the units of workers and jobs. Single workers and jobs are started by the guard."""
    layer, options = context.layer, AppOptions.of(context.layer)
    title, target = f"A worker of {app_name(layer)} (by Holdfast)", single_target_name(layer)
    for unit, worker in workers_by_unit(layer, single=False).items():
        role = UnitRole(title, worker.stop_s, site_stop_s(worker.stop_within), part_of=app_unit(layer))
        yield systemd_unit(unit, render_app_unit(context, unit, worker.command, role))
        yield ports_drop_in(context, unit)
        yield Unit(unit, timeout_s=restart_timeout_s(layer))
    for unit, worker in workers_by_unit(layer, single=True).items():
        role = UnitRole(title, worker.stop_s, site_stop_s(worker.stop_within), part_of=target, is_single=True)
        yield _guarded_unit_file(layer, unit, render_app_unit(context, unit, worker.command, role))
        yield ports_drop_in(context, unit)
    title, record_command = f"A job of {app_name(layer)} (by Holdfast)", " ".join(guard_command(layer))
    for name, job in options.schedule.items():
        role = UnitRole(
            title, JOB_STOP_S, JOB_STOP_S, part_of=target, is_single=True, job=name, record_command=record_command
        )
        for unit in _job_units(layer, name):
            yield _guarded_unit_file(layer, unit, render_app_unit(context, unit, job.command, role))
            yield ports_drop_in(context, unit)
    if options.needs_dcs:
        yield from _guard_parts(context)


def _guard_parts(context: Context) -> Iterator[Part]:
    """Yield the guard, its target, and the scheduler of the jobs."""
    layer, jobs = context.layer, AppOptions.of(context.layer).schedule
    guard_unit, target = guard_unit_name(layer), single_target_name(layer)
    program, settings_path = guard_command(layer)
    folder = settings_path.rpartition("/")[0]
    yield Package("python3")
    yield launcher_file(program, "app single")
    yield code_digest_file(guard_unit, "app single")
    yield Directory(folder, mode=0o700)
    yield from _certificates(context.host.name, f"{folder}/tls")

    is_single = AppOptions.of(layer).single
    web_units = [web_unit(layer)] if is_single else []
    schedulers = [f"{app_name(layer)}-scheduler.service"] if jobs else []
    daemons = [*web_units, *workers_by_unit(layer, single=True), *schedulers]
    services = [*daemons, *(unit.replace("@", "@*") for name in jobs for unit in _job_units(layer, name))]
    # The guard tries the broker (the server of the lock) on its own host first.
    brokers = sorted(context.bindings_of(LockTerms), key=lambda broker: broker.host != context.host)
    settings = {
        "lock": layer.name,
        "host": context.host.name,
        "tls": f"{folder}/tls",
        "endpoints": [f"{broker.host.address}:{broker.offer.port}" for broker in brokers],
        "target": target,
        "units": services,
        "jobs": {
            name: {
                "at": job.at,
                "unit": _job_units(layer, name)[0],
                "stop_within_s": duration_seconds(job.stop_within),
            }
            for name, job in jobs.items()
        },
    }
    if is_single:
        settings["instance"] = instance_settings(context.spec, layer, guard_unit)
        yield from instance_parts(context)
    yield File(settings_path, json.dumps(settings, indent=1) + "\n", unit=guard_unit, effect=Effect.RESTART)

    def render_unit(unit: str, template: str, **values: object) -> File:
        return _guarded_unit_file(layer, unit, render(__package__, template, name=app_name(layer), **values))

    command = f"{program} {settings_path}"
    yield render_unit(target, "single.target.j2", guard=guard_unit, units=daemons)
    for unit in schedulers:
        yield Package("tzdata")
        yield render_unit(unit, "scheduler.service.j2", command=command, target=target)
    release = working_dir(layer) if layer.name in context.spec.sources else ""
    yield render_unit(
        guard_unit,
        "single.service.j2",
        release=release,
        command=command,
        units=services,
        is_single=is_single,
        unmigrated_file=unmigrated_file(layer),
    )
    verify = ("systemd-analyze", "calendar", *(job.at for job in jobs.values())) if jobs else ()
    yield Unit(guard_unit, verify=verify, timeout_s=restart_timeout_s(layer))


def _guarded_unit_file(layer: Layer, unit: str, text: str) -> File:
    """Return a unit file. Changing it restarts the guard, and thus all single workers and jobs."""
    return File(f"/etc/systemd/system/{unit}", text, unit=guard_unit_name(layer), effect=Effect.RESTART)


def _certificates(host: str, folder: str) -> Iterator[Part]:
    pki_names = {"ca.crt": "pki/ca/lock.crt", "host.crt": f"pki/lock/{host}.crt", "host.key": f"pki/lock/{host}.key"}
    yield Directory(folder, mode=0o700)
    for name, pki_name in pki_names.items():
        # The guard reads these files again for each connection, so a change needs no restart.
        yield File(f"{folder}/{name}", value_mark(pki_name), mode=0o600, sensitive=name.endswith("key"))
