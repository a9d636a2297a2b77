"""What an application runs beside its web server: workers on every host or on one at a time, and jobs on a schedule.

What runs once in the cluster hangs on one target, which the guard of one host starts: see `service/single.py`.
"""

import json
from collections.abc import Iterator

from holdfast.components.app.spec import AppOptions, Job, Worker, called, directory, is_closed, unit
from holdfast.components.app.units import ports_file, unit_file
from holdfast.model.component import Binding, Context, Need
from holdfast.model.fields import seconds
from holdfast.model.parts import Directory, Effect, File, Package, Part, Unit, systemd_unit, value
from holdfast.model.programs import digest
from holdfast.model.spec import Layer
from holdfast.model.templates import program, render
from holdfast.model.terms import LockTerms

UNITS = "/etc/systemd/system"
# So long a job may take to end that was waited for in vain, and to write down how it went, on a busy host, too.
# So long a restart may take that has nobody to wait for.
JOB_STOP_S, RESTART_S = 30, 120
# The longest pause before a worker that ends again and again is restarted.
PAUSE_MAX = "1min"


def single(layer: Layer) -> tuple[dict[str, Worker], dict[str, Job]]:
    """Return what runs on one host at a time."""
    options = AppOptions.of(layer)
    return {name: each for name, each in options.workers.items() if each.single}, options.schedule


def needs(layer: Layer) -> tuple[Need, ...]:
    """Return what the guards need to agree which of them it is."""
    return (Need("lock"),) if AppOptions.of(layer).needs_dcs else ()


def everywhere(layer: Layer) -> dict[str, Worker]:
    """Return the workers of every host, by their units."""
    options = AppOptions.of(layer)
    return {service(layer, "worker", name): each for name, each in options.workers.items() if not each.single}


def service(layer: Layer, kind: str, name: str) -> str:
    """Return the service of a worker or a job."""
    return f"{called(layer)}-{kind}-{name}.service"


def guard(layer: Layer) -> str:
    """Return the service that decides whether this host is the one."""
    return f"{called(layer)}-single.service"


def target(layer: Layer) -> str:
    """Return the target on which all hangs that runs once."""
    return guard(layer).replace(".service", ".target")


def guard_program(layer: Layer) -> str:
    """Return the program that is the guard; each application has its own, as members share no file."""
    return f"/usr/local/lib/holdfast/{called(layer)}-single"


def settings_file(layer: Layer) -> str:
    """Return the file of what the guard must know."""
    return f"/etc/holdfast/{called(layer)}-single/settings.json"


def restart_s(layer: Layer) -> float:
    """Return how long a restart of the application may take: it ends when all that runs beside it has ended."""
    return RESTART_S + max((seconds(each.stop_within) for each in AppOptions.of(layer).workers.values()), default=0)


def worker_parts(context: Context) -> Iterator[Part]:
    """Yield the units of workers and jobs. Those that run once are started by the guard."""
    layer, (alone, jobs) = context.layer, single(context.layer)
    for name, each in everywhere(layer).items():
        title = f"A worker of {called(layer)} (by Holdfast)"
        words: dict[str, object] = {"title": title, "owner": unit(layer), "pause_max": PAUSE_MAX}
        words["stop_s"] = seconds(each.stop_within)
        text = unit_file(context, name, each.command, **words)
        yield systemd_unit(name, text)
        yield ports_file(context, name)
        yield Unit(name, timeout_s=restart_s(layer))
    owner = target(layer)
    for kind, programs in (("worker", alone), ("job", jobs)):
        for own, one in programs.items():
            name = service(layer, kind, own)
            title = f"A {kind} of {called(layer)} (by Holdfast)"
            stop_s = seconds(one.stop_within) if kind == "worker" else JOB_STOP_S
            words = {"title": title, "owner": owner, "stop_s": stop_s, "single": True, "pause_max": PAUSE_MAX}
            words |= {"job": own, "record": f"{guard_program(layer)} {settings_file(layer)}"} if kind == "job" else {}
            # A job must not act on data that has only half arrived.
            rests = kind == "job" and is_closed(context.spec, layer)
            text = unit_file(context, name, "true" if rests else one.command, **words)
            yield File(f"{UNITS}/{name}", text, unit=guard(layer), effect=Effect.RESTART)
            yield ports_file(context, name)
    yield from guard_parts(context)


def guard_parts(context: Context) -> Iterator[Part]:
    """Yield the guard, its target, and the timers that hang on it."""
    layer, (workers, jobs) = context.layer, single(context.layer)
    if not workers and not jobs:
        return
    own, folder = guard(layer), settings_file(layer).rpartition("/")[0]
    timers = {name: _timer(layer, name) for name in jobs}
    units = [service(layer, "worker", name) for name in workers]
    guard_file = File(
        guard_program(layer), program(__package__, "single"), mode=0o755, unit=own, effect=Effect.RESTART
    )
    yield Package("python3")
    yield guard_file
    yield Directory(folder, mode=0o700)
    # A folder of their own: the guard of a former version needs its certificates to the end, to release the lock.
    tls = f"{folder}/tls"
    yield from _certificates(context.host.name, tls)
    facts = {
        "lock": layer.name,
        "host": context.host.name,
        "tls": tls,
        "endpoints": [f"{each.host.address}:{each.offer.port}" for each in _nearest(context)],
        "target": target(layer),
        # The guard restarts when a module that it imports changes.
        "program": digest((guard_file,)),
        "units": [*units, *(service(layer, "job", name) for name in jobs)],
        "jobs": {
            name: {"at": each.at, "unit": service(layer, "job", name), "stop_within_s": seconds(each.stop_within)}
            for name, each in jobs.items()
        },
    }
    yield File(settings_file(layer), json.dumps(facts, indent=1) + "\n", unit=own, effect=Effect.RESTART)
    wanted = [*units, *timers.values()]
    texts = {target(layer): render(__package__, "single.target.j2", name=called(layer), guard=own, units=wanted)}
    texts |= {
        timers[name]: render(__package__, "job.timer.j2", name=name, at=each.at, target=target(layer))
        for name, each in jobs.items()
    }
    command = f"{guard_program(layer)} {settings_file(layer)}"
    release = directory(layer) if layer.name in context.spec.sources else ""
    texts[own] = render(
        __package__, "single.service.j2", release=release, name=called(layer), command=command, units=facts["units"]
    )
    for name, text in texts.items():
        yield File(f"{UNITS}/{name}", text, unit=own, effect=Effect.RESTART)
    verify = ("systemd-analyze", "calendar", *(each.at for each in jobs.values())) if jobs else ()
    yield Unit(own, verify=verify, timeout_s=restart_s(layer))


def _timer(layer: Layer, name: str) -> str:
    return service(layer, "job", name).replace(".service", ".timer")


def _certificates(host: str, folder: str) -> Iterator[Part]:
    names = {"ca.crt": "pki/ca/lock.crt", "host.crt": f"pki/lock/{host}.crt", "host.key": f"pki/lock/{host}.key"}
    yield Directory(folder, mode=0o700)
    for name, content in names.items():
        # Read again for each connection.
        yield File(f"{folder}/{name}", value(content), mode=0o600, sensitive=name.endswith("key"))


def _nearest(context: Context) -> list[Binding[LockTerms]]:
    return sorted(context.bound(LockTerms), key=lambda each: each.host != context.host)
