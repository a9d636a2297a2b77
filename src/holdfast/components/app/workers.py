"""An application's background programs: workers on every host or on one at a time, and scheduled jobs.

A *single* worker (one with the option ``single: true``) runs on only one host at a time, and so do jobs. All of them
belong to one systemd target. Each host runs a *guard* (`service/single.py`), and the guard that holds a lock in the
dcs starts that target.
"""

import json
from collections.abc import Iterator

from holdfast.components.app.spec import AppOptions, Job, Worker, app_name, app_unit, is_awaiting_import, working_dir
from holdfast.components.app.units import ports_drop_in, render_app_unit
from holdfast.model.component import Binding, Context, Need
from holdfast.model.fields import duration_seconds
from holdfast.model.parts import Directory, Effect, File, Package, Part, Unit, systemd_unit, value_mark
from holdfast.model.programs import code_digest_file, launcher_file
from holdfast.model.spec import Layer
from holdfast.model.templates import render
from holdfast.model.terms import LockTerms

SYSTEMD_DIR = "/etc/systemd/system"
# A restart waits for a running job, but only for a limited time. After that the job is stopped, and has this long to
# exit and record its result. That is enough even on a busy host.
JOB_STOP_S = 30
# How long a restart may take when it has no worker to wait for.
RESTART_S = 120
# The longest delay before a worker that keeps exiting is restarted.
RESTART_DELAY_MAX = "1min"


def list_single_workers_and_jobs(layer: Layer) -> tuple[dict[str, Worker], dict[str, Job]]:
    """Return the single workers and all jobs, each by name. Both kinds run on one host at a time."""
    options = AppOptions.of(layer)
    return {name: worker for name, worker in options.workers.items() if worker.single}, options.schedule


def lock_needs(layer: Layer) -> tuple[Need, ...]:
    """Return the `Need` for the guards' lock, or nothing if the application has no single workers or jobs."""
    return (Need("lock"),) if AppOptions.of(layer).needs_dcs else ()


def per_host_workers(layer: Layer) -> dict[str, Worker]:
    """Return the workers that run on every host, keyed by their unit."""
    options = AppOptions.of(layer)
    return {
        service_name(layer, "worker", name): worker for name, worker in options.workers.items() if not worker.single
    }


def service_name(layer: Layer, kind: str, name: str) -> str:
    """Return the name of the systemd service of a worker or a job. ``kind`` is "worker" or "job"."""
    return f"{app_name(layer)}-{kind}-{name}.service"


def guard_unit_name(layer: Layer) -> str:
    """Return the name of the service that decides whether this host runs the single workers and jobs."""
    return f"{app_name(layer)}-single.service"


def single_target_name(layer: Layer) -> str:
    """Return the name of the target that groups the single workers and jobs."""
    return guard_unit_name(layer).replace(".service", ".target")


def guard_program(layer: Layer) -> str:
    """Return the path of the guard's program. Each application has its own: no file may belong to two members."""
    return f"/usr/local/lib/holdfast/{app_name(layer)}-single"


def guard_settings_path(layer: Layer) -> str:
    """Return the path of the guard's settings."""
    return f"/etc/holdfast/{app_name(layer)}-single/settings.json"


def restart_timeout_s(layer: Layer) -> float:
    """Return how long a restart of the application may take, including the wait for its slowest worker."""
    return RESTART_S + max(
        (duration_seconds(worker.stop_within) for worker in AppOptions.of(layer).workers.values()), default=0
    )


def worker_parts(context: Context) -> Iterator[Part]:
    """Yield the units of workers and jobs. Single workers and jobs are started by the guard."""
    layer, (single_workers, jobs) = context.layer, list_single_workers_and_jobs(context.layer)
    for name, worker in per_host_workers(layer).items():
        title = f"A worker of {app_name(layer)} (by Holdfast)"
        overrides: dict[str, object] = {"title": title, "owner": app_unit(layer), "pause_max": RESTART_DELAY_MAX}
        overrides["stop_s"] = duration_seconds(worker.stop_within)
        text = render_app_unit(context, name, worker.command, **overrides)
        yield systemd_unit(name, text)
        yield ports_drop_in(context, name)
        yield Unit(name, timeout_s=restart_timeout_s(layer))
    owner = single_target_name(layer)
    for kind, programs in (("worker", single_workers), ("job", jobs)):
        for short_name, definition in programs.items():
            name = service_name(layer, kind, short_name)
            title = f"A {kind} of {app_name(layer)} (by Holdfast)"
            stop_s = duration_seconds(definition.stop_within) if kind == "worker" else JOB_STOP_S
            overrides = {
                "title": title,
                "owner": owner,
                "stop_s": stop_s,
                "single": True,
                "pause_max": RESTART_DELAY_MAX,
            }
            if kind == "job":
                overrides |= {"job": short_name, "record": f"{guard_program(layer)} {guard_settings_path(layer)}"}
            # A job must not act on partly imported data, so until the import its command is replaced with `true`.
            is_paused = kind == "job" and is_awaiting_import(context.spec, layer)
            text = render_app_unit(context, name, "true" if is_paused else definition.command, **overrides)
            yield File(f"{SYSTEMD_DIR}/{name}", text, unit=guard_unit_name(layer), effect=Effect.RESTART)
            yield ports_drop_in(context, name)
    yield from guard_parts(context)


def guard_parts(context: Context) -> Iterator[Part]:
    """Yield the guard, its target, and the timers of the jobs."""
    layer, (workers, jobs) = context.layer, list_single_workers_and_jobs(context.layer)
    if not workers and not jobs:
        return
    guard_unit, folder = guard_unit_name(layer), guard_settings_path(layer).rpartition("/")[0]
    timers = {name: _timer(layer, name) for name in jobs}
    units = [service_name(layer, "worker", name) for name in workers]
    yield Package("python3")
    yield launcher_file(guard_program(layer), "app single", unit=guard_unit)
    yield code_digest_file(guard_unit, "app single")
    yield Directory(folder, mode=0o700)
    tls_dir = f"{folder}/tls"
    yield from _certificates(context.host.name, tls_dir)
    settings = {
        "lock": layer.name,
        "host": context.host.name,
        "tls": tls_dir,
        "endpoints": [f"{server.host.address}:{server.offer.port}" for server in _lock_servers_local_first(context)],
        "target": single_target_name(layer),
        "units": [*units, *(service_name(layer, "job", name) for name in jobs)],
        "jobs": {name: _job_settings(layer, name, job) for name, job in jobs.items()},
    }
    yield File(
        guard_settings_path(layer), json.dumps(settings, indent=1) + "\n", unit=guard_unit, effect=Effect.RESTART
    )
    target_units = [*units, *timers.values()]
    texts = {
        single_target_name(layer): render(
            __package__, "single.target.j2", name=app_name(layer), guard=guard_unit, units=target_units
        )
    }
    texts |= {
        timers[name]: render(__package__, "job.timer.j2", name=name, at=job.at, target=single_target_name(layer))
        for name, job in jobs.items()
    }
    command = f"{guard_program(layer)} {guard_settings_path(layer)}"
    release = working_dir(layer) if layer.name in context.spec.sources else ""
    texts[guard_unit] = render(
        __package__,
        "single.service.j2",
        release=release,
        name=app_name(layer),
        command=command,
        units=settings["units"],
    )
    for name, text in texts.items():
        yield File(f"{SYSTEMD_DIR}/{name}", text, unit=guard_unit, effect=Effect.RESTART)
    verify = ("systemd-analyze", "calendar", *(job.at for job in jobs.values())) if jobs else ()
    yield Unit(guard_unit, verify=verify, timeout_s=restart_timeout_s(layer))


def _job_settings(layer: Layer, name: str, job: Job) -> dict[str, object]:
    return {
        "at": job.at,
        "unit": service_name(layer, "job", name),
        "stop_within_s": duration_seconds(job.stop_within),
    }


def _timer(layer: Layer, name: str) -> str:
    return service_name(layer, "job", name).replace(".service", ".timer")


def _certificates(host: str, folder: str) -> Iterator[Part]:
    pki_names = {"ca.crt": "pki/ca/lock.crt", "host.crt": f"pki/lock/{host}.crt", "host.key": f"pki/lock/{host}.key"}
    yield Directory(folder, mode=0o700)
    for name, pki_name in pki_names.items():
        # The guard reads these files again for each connection, so a change needs no restart.
        yield File(f"{folder}/{name}", value_mark(pki_name), mode=0o600, sensitive=name.endswith("key"))


def _lock_servers_local_first(context: Context) -> list[Binding[LockTerms]]:
    return sorted(context.bindings_of(LockTerms), key=lambda server: server.host != context.host)
