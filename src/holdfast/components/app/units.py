"""The programs of an application as systemd runs them."""

import shlex

from holdfast.components.app.containers import (
    IMAGE_CHECK,
    container_command,
    container_options,
    linkless,
    volume_check,
)
from holdfast.components.app.php import RUN, mounts
from holdfast.components.app.recipes import INSTALLED
from holdfast.components.app.shared_folders import merge_command, shared_program
from holdfast.components.app.spec import (
    PINNED,
    AppOptions,
    called,
    directory,
    environment_file,
    folders,
    home,
    port_of,
    state,
)
from holdfast.components.app.writable import scratch, writable
from holdfast.model.component import Context
from holdfast.model.folders import ROOT
from holdfast.model.parts import File, literal
from holdfast.model.quoting import systemd_word
from holdfast.model.recipe import contents
from holdfast.model.site_state import GATE, IN_CHARGE
from holdfast.model.spec import Layer
from holdfast.model.templates import render
from holdfast.model.terms import SharedFolderTerms

# So long after a switch the old site has told its workers to end.
NOTICED_S = 3
# For services and one-off commands alike: both run the same plugins.
SANDBOX = (
    "NoNewPrivileges=yes",
    "CapabilityBoundingSet=",
    "AmbientCapabilities=",
    "ProtectSystem=strict",
    "ProtectHome=yes",
    "PrivateTmp=yes",
    "PrivateDevices=yes",
    "ProtectClock=yes",
    "ProtectControlGroups=yes",
    "ProtectHostname=yes",
    "ProtectKernelLogs=yes",
    "ProtectKernelModules=yes",
    "ProtectKernelTunables=yes",
    "ProtectProc=invisible",
    "RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK",
    "RestrictNamespaces=yes",
    "RestrictRealtime=yes",
    "RestrictSUIDSGID=yes",
    "LockPersonality=yes",
    "RemoveIPC=yes",
    "SystemCallArchitectures=native",
    "SystemCallFilter=@system-service",
    "SystemCallErrorNumber=EPERM",
)


def unit_file(context: Context, name: str, command: str, **words: object) -> str:
    """Return the unit of a program of the application; ``words``: what differs from that of its web server."""
    layer, source = context.layer, context.spec.sources.get(context.layer.name)
    installs = source is not None and contents(source.digest)[1]
    container = name.removesuffix(".service") if AppOptions.of(layer).image else ""
    command = container_command(context, container, command) if container else command
    if context.spec.sites and "owner" in words:
        # Web servers run at both sites, and get requests at one. Workers and jobs would act by themselves.
        stop_s = float(str(words["stop_s"]))
        command = f"{GATE} {stop_s + NOTICED_S if 'single' in words else 0:g} {stop_s:g} {command}"
    title = f"The application{'' if layer.name == 'app' else f' {layer.name}'} (by Holdfast)"
    # It ends when its database is away, and visitors wait for its return.
    usual = {"title": title, "stop_s": 10, "pause_max": "10s", "ended": ended_program(layer)}
    return render(
        __package__,
        "app.service.j2",
        in_charge=IN_CHARGE if context.spec.sites else "",
        container=container,
        sandbox=SANDBOX,
        image_check=IMAGE_CHECK,
        mounts=_mounts(context, f"{home(layer)}/current"),
        scratch=scratch(layer),
        sockets=RUN if AppOptions.of(layer).php else "",
        pins=_pins(context),
        pin=_pin_program(layer),
        shared=shared_program(context),
        shared_by=[each.offer.terms.unit for each in context.bound(SharedFolderTerms)],
        shared_root=ROOT,
        sites=bool(context.spec.sites),
        merge=merge_command(context),
        command=literal(systemd_words(command)),
        directory=directory(layer),
        release=directory(layer) if source else "",
        environment=environment_file(layer),
        user=called(layer),
        programs=[f"{home(layer)}/current/{each}" for each in INSTALLED] if installs else [],
        **usual | words,
    )


def ports_file(context: Context, name: str) -> File:
    """Return what keeps a program of the application from taking ports of others, which are free while those restart.

    A file of its own, in force from the next start on: a layer that comes must not restart all applications.
    """
    foreign = [port for port in context.outgoing.ports if port != port_of(context.layer)]
    return File(f"/etc/systemd/system/{name}.d/ports.conf", render(__package__, "ports.conf.j2", ports=foreign))


def ended_program(layer: Layer) -> str:
    """Return the program that is told when one of an application has ended."""
    return f"/usr/local/lib/holdfast/{called(layer)}-ended"


def run_file(context: Context) -> str:
    """Return the program that runs one command with the application's user, environment and programs."""
    layer = context.layer
    words: dict[str, object] = {"user": called(layer), "environment": environment_file(layer)}
    words |= {"pin": _pin_program(layer)}
    if AppOptions.of(layer).image:
        words["volume_check"] = shlex.join(volume_check(layer))
        options = literal(" ".join(container_options(context)))
        return render(__package__, "run-container.sh.j2", options=options, image_check=IMAGE_CHECK, **words)
    words |= {"shared": shared_program(context), "shared_root": ROOT, "sandbox": SANDBOX}
    seen = _mounts(context, "$directory")
    return render(__package__, "run.sh.j2", installed=INSTALLED, mounts=seen, pins=_pins(context), **words)


def _mounts(context: Context, release: str) -> tuple[tuple[str, str], ...]:
    return (*mounts(context.spec, context.layer, release), *writable(context.spec, context.layer))


def _pins(context: Context) -> dict[str, str]:
    """Return the mounted folders that lie in the application's own one, and where root keeps hold of each."""
    layer = context.layer
    own = (each for each, _ in _mounts(context, "") if each.startswith(f"{state(layer)}/"))
    return {
        each: f"{PINNED}/{called(layer)}/{each.removeprefix(f'{state(layer)}/').replace('/', '+')}.d" for each in own
    }


def _pin_program(layer: Layer) -> str:
    return f"/usr/local/lib/holdfast/{called(layer)}-mounts"


def pins_file(context: Context) -> tuple[File, ...]:
    """Return the program that takes hold of those folders, if there are any."""
    layer, pins = context.layer, _pins(context)
    words = {"name": called(layer), "pinned": f"{PINNED}/{called(layer)}"}
    if AppOptions.of(layer).image:
        own = {"own": state(layer), "view": linkless(layer), "folders": folders(context.spec, layer)}
        return (File(_pin_program(layer), render(__package__, "volume.sh.j2", **words, **own), mode=0o755),)
    text = render(__package__, "mounts.sh.j2", pins=pins, scratch=scratch(layer), **words)
    return (File(_pin_program(layer), text, mode=0o755),) if pins else ()


def systemd_words(command: str) -> str:
    """Return a command's words quoted for ``ExecStart=``: no shell, no specifiers, no variables."""
    return " ".join(map(systemd_word, shlex.split(command)))
