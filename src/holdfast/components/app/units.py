"""The systemd units and wrapper scripts that run an application's programs."""

import shlex
from functools import partial

from holdfast.components.app.containers import (
    IMAGE_CHECK_UNIT,
    container_command,
    container_options,
    nosymfollow_mount,
    volume_check_command,
)
from holdfast.components.app.php import SOCKET_DIR, php_mounts
from holdfast.components.app.recipes import DEPENDENCY_BIN_DIRS
from holdfast.components.app.shared_folders import folder_wait_program, merge_command
from holdfast.components.app.spec import (
    SAFE_MOUNT_ROOT,
    AppOptions,
    app_data_dir,
    app_name,
    environment_file,
    install_dir,
    local_data_folders,
    port_of,
    working_dir,
)
from holdfast.components.app.writable import scratch_folders, writable_mounts
from holdfast.model.component import Context
from holdfast.model.folders import MOUNT_ROOT
from holdfast.model.parts import File, escape_marks
from holdfast.model.quoting import systemd_word
from holdfast.model.recipe import split_release_name
from holdfast.model.site_state import GATE_PROGRAM, IN_CHARGE
from holdfast.model.spec import Layer
from holdfast.model.templates import render
from holdfast.model.terms import SharedFolderTerms

# After a switch between sites, the former site in charge takes at most this long to signal its workers to stop.
SWITCH_NOTICE_S = 3
# The sandbox applies to services and to one-off commands, because both run the application's untrusted code.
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


def render_app_unit(context: Context, name: str, command: str, **overrides: object) -> str:
    """Return the text of the unit ``name``, which runs the application's web server or one of its workers or jobs.

    ``overrides`` are the template variables in which the unit differs from that of the web server.
    """
    layer, source = context.layer, context.spec.sources.get(context.layer.name)
    has_dependencies = source is not None and split_release_name(source.digest)[1]
    container = name.removesuffix(".service") if AppOptions.of(layer).image else ""
    command = container_command(context, container, command) if container else command
    if context.spec.sites and "owner" in overrides:
        # Only workers and jobs have an "owner": they stop whenever that unit stops. They run under `GATE_PROGRAM`,
        # which waits until their site is in charge. Those that run on one host only ("single") also wait until their
        # counterpart at the other site has stopped.
        # A web server need not wait: at the standby site it gets no requests, and so does nothing.
        stop_s = float(str(overrides["stop_s"]))
        command = f"{GATE_PROGRAM} {stop_s + SWITCH_NOTICE_S if 'single' in overrides else 0:g} {stop_s:g} {command}"
    title = f"The application{'' if layer.name == 'app' else f' {layer.name}'} (by Holdfast)"
    # A web server may exit while its database is down. It is restarted after a short pause, because visitors wait.
    defaults = {"title": title, "stop_s": 10, "pause_max": "10s", "ended": exit_hook_path(layer)}
    return render(
        __package__,
        "app.service.j2",
        in_charge=IN_CHARGE if context.spec.sites else "",
        container=container,
        sandbox=SANDBOX,
        image_check=IMAGE_CHECK_UNIT,
        mounts=_mounts(context, f"{install_dir(layer)}/current"),
        scratch=scratch_folders(layer),
        sockets=SOCKET_DIR if AppOptions.of(layer).php else "",
        pins=_safe_mount_paths(context),
        pin=_mount_program(layer),
        shared=folder_wait_program(context),
        shared_by=[binding.offer.terms.unit for binding in context.bindings_of(SharedFolderTerms)],
        shared_root=MOUNT_ROOT,
        sites=bool(context.spec.sites),
        merge=merge_command(context),
        command=escape_marks(quote_for_systemd(command)),
        directory=working_dir(layer),
        release=working_dir(layer) if source else "",
        environment=environment_file(layer),
        user=app_name(layer),
        programs=[f"{install_dir(layer)}/current/{bin_dir}" for bin_dir in DEPENDENCY_BIN_DIRS]
        if has_dependencies
        else [],
        **defaults | overrides,
    )


def ports_drop_in(context: Context, name: str) -> File:
    """Return a drop-in that keeps a program from taking the ports of other services while those restart.

    The list of ports changes whenever a layer is added. It is kept outside the unit, and applies from the next start,
    so that adding a layer does not restart all applications.
    """
    other_ports = [port for port in context.egress.ports if port != port_of(context.layer)]
    return File(f"/etc/systemd/system/{name}.d/ports.conf", render(__package__, "ports.conf.j2", ports=other_ports))


def exit_hook_path(layer: Layer) -> str:
    """Return the path of the program that runs when one of an application's units has stopped."""
    return f"/usr/local/lib/holdfast/{app_name(layer)}-ended"


def render_runner_script(context: Context) -> str:
    """Return the script that runs one command as the application's user, with its environment and its PATH."""
    layer = context.layer
    template_vars: dict[str, object] = {"user": app_name(layer), "environment": environment_file(layer)}
    template_vars |= {"pin": _mount_program(layer)}
    if AppOptions.of(layer).image:
        template_vars["volume_check"] = shlex.join(volume_check_command(layer))
        options = escape_marks(" ".join(container_options(context)))
        return render(
            __package__, "run-container.sh.j2", options=options, image_check=IMAGE_CHECK_UNIT, **template_vars
        )
    template_vars |= {"shared": folder_wait_program(context), "shared_root": MOUNT_ROOT, "sandbox": SANDBOX}
    mount_pairs = _mounts(context, "$directory")
    return render(
        __package__,
        "run.sh.j2",
        installed=DEPENDENCY_BIN_DIRS,
        mounts=mount_pairs,
        pins=_safe_mount_paths(context),
        **template_vars,
    )


def _mounts(context: Context, release: str) -> tuple[tuple[str, str], ...]:
    return (*php_mounts(context.spec, context.layer, release), *writable_mounts(context.spec, context.layer))


def _safe_mount_paths(context: Context) -> dict[str, str]:
    """Map each folder in `app_data_dir` that the units mount to a path below `SAFE_MOUNT_ROOT`.

    Root bind-mounts the folder at that path, and the units mount it from there, because the application could replace
    the original folder with a symlink. The templates call these paths *pins*.
    """
    layer = context.layer
    data_prefix = f"{app_data_dir(layer)}/"
    inner_folders = (folder for folder, _ in _mounts(context, "") if folder.startswith(data_prefix))
    return {
        folder: f"{SAFE_MOUNT_ROOT}/{app_name(layer)}/{folder.removeprefix(data_prefix).replace('/', '+')}.d"
        for folder in inner_folders
    }


def _mount_program(layer: Layer) -> str:
    return f"/usr/local/lib/holdfast/{app_name(layer)}-mounts"


def mount_program_parts(context: Context) -> tuple[File, ...]:
    """Return the program that bind-mounts the application's folders below `SAFE_MOUNT_ROOT`, if it has any."""
    layer, safe_paths = context.layer, _safe_mount_paths(context)
    render_script = partial(render, __package__, name=app_name(layer), pinned=f"{SAFE_MOUNT_ROOT}/{app_name(layer)}")
    if AppOptions.of(layer).image:
        folders = local_data_folders(context.spec, layer)
        text = render_script("volume.sh.j2", own=app_data_dir(layer), view=nosymfollow_mount(layer), folders=folders)
    elif safe_paths:
        text = render_script("mounts.sh.j2", pins=safe_paths, scratch=scratch_folders(layer))
    else:
        return ()
    return (File(_mount_program(layer), text, mode=0o755),)


def quote_for_systemd(command: str) -> str:
    """Quote a command's arguments for ``ExecStart=``: no shell, no specifiers, no variables."""
    return " ".join(map(systemd_word, shlex.split(command)))
