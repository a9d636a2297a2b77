"""The systemd units and wrapper scripts that run an application's programs."""

import shlex
from collections.abc import Iterator
from dataclasses import dataclass

from holdfast.common.quoting import systemd_word
from holdfast.config.options.folders import MOUNT_ROOT
from holdfast.config.shell_lines import needs_shell
from holdfast.config.sources.recipe import split_release_name
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.live_import import opened_file
from holdfast.core.contract.hooks.site_state import GATE_PROGRAM, IN_CHARGE
from holdfast.core.contract.kinds import LocalCacheTerms, LocalSqlTerms, PooledSqlTerms, SharedFolderTerms
from holdfast.core.contract.parts import File, Package, Part, escape_marks
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render
from holdfast.engines.app.containers import (
    ENVIRONMENT_ANNOTATION,
    IMAGE_CHECK_UNIT,
    INIT_BASH,
    INIT_PROGRAM,
    container_command,
    container_options,
    nosymfollow_mount,
    unpack_command,
)
from holdfast.engines.app.instance import after_folder_opens, permit_file
from holdfast.engines.app.network import CONTAINER_PROGRAM, podman_run_command
from holdfast.engines.app.php import SOCKET_DIR
from holdfast.engines.app.recipes import DEPENDENCY_BIN_DIRS
from holdfast.engines.app.shared_folders import folder_wait_program, merge_command
from holdfast.engines.app.spec import (
    SAFE_MOUNT_ROOT,
    SWITCH_NOTICE_S,
    AppOptions,
    app_data_dir,
    app_name,
    current_release,
    environment_file,
    is_awaiting_import,
    local_data_folders,
    port_of,
    program_path,
    unmigrated_file,
    web_unit,
    working_dir,
)
from holdfast.engines.app.volumes import mount_watcher
from holdfast.engines.app.writable import code_mounts, paths_to_mount_points, scratch_folders, writable_mounts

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
_VARIABLES_PROGRAM = f"{LIBRARY}/with-variables"
_SUPERVISOR, _STOP_PROGRAM = f"{LIBRARY}/supervise", f"{LIBRARY}/stop-program"
# How long `app run` and ``before_release`` wait for background processes, which may be daemons that never end.
_COMMAND_LINGER_S = 300
# Stands for systemd's %i in a container's name until the command has been quoted.
_INSTANCE = "HOLDFAST_UNIT_INSTANCE"
_WAIT_FOR_FILE = 'echo "waiting for the import"; until [ -e "$0" ]; do sleep 1; done; exec "$@"'


@dataclass(frozen=True, slots=True)
class UnitRole:
    """The unit settings that differ between the web server, workers and jobs.

    - ``stop_s``: how long the program may take to exit after SIGTERM.
    - ``site_stop_s``: the same when a second site takes over.
    - ``max_restart_delay``: the longest delay before a program that keeps exiting is restarted.
    - ``part_of``: the unit with which this one stops; "" for the application's main unit.
    - ``is_single``: whether the program runs on only one host at a time.
    - ``is_web_server``: whether the program answers the edge's requests.
    - ``only_prepares``: whether the unit only prepares the host and then exits. This applies to the main unit of an
      application with the option ``single``, whose web server has a separate unit.
    - ``job``, ``record_command``: the name of a job, and the command that records its runs.
    """

    title: str
    stop_s: int
    site_stop_s: int
    max_restart_delay: str = "1min"
    part_of: str = ""
    is_single: bool = False
    is_web_server: bool = False
    only_prepares: bool = False
    job: str = ""
    record_command: str = ""


def render_app_unit(context: Context, name: str, command: str, role: UnitRole) -> str:
    """Return the text of the unit ``name``, which runs the application's web server or one of its workers or jobs."""
    layer, source = context.layer, context.spec.sources.get(context.layer.name)
    _, dependencies_digest = split_release_name(source.digest) if source else ("", "")
    bin_dirs = DEPENDENCY_BIN_DIRS if dependencies_digest else ()
    options = AppOptions.of(layer)
    container = name.removesuffix(".service").replace("@", f".{_INSTANCE}") if options.image else ""
    if not container and needs_shell(command):
        command = f"/bin/bash -c {shlex.quote(command)}"
    if container:
        linger_s = -1 if role.job else 0
        run_command = container_command(
            context, container, command, is_web_server=role.is_web_server, linger_s=linger_s
        )
        command = unpack_command(layer) if role.only_prepares else run_command
    elif role.job:
        command = f"{_SUPERVISOR} -- {command}"
    import_gate = _import_gate(context) if role.part_of and not role.is_web_server else ""
    if import_gate and not role.job:
        command = f"/bin/sh -c {shlex.quote(_WAIT_FOR_FILE)} {import_gate} {command}"
    if context.spec.sites and role.part_of:
        # `GATE_PROGRAM` delays a worker or job until its site is in charge. With ``is_single``, it also waits for
        # the other site's instance to stop. A web server needs no gate: the standby site gets no requests.
        start_delay_s = role.site_stop_s + SWITCH_NOTICE_S if role.is_single else 0
        command = after_folder_opens(context.spec, layer, command)
        command = f"{GATE_PROGRAM} {start_delay_s:g} {role.site_stop_s:g} {command}"
    if not container:
        command = f"{_VARIABLES_PROGRAM} {command}"
    router_units = {route.offer.terms.unit for route in context.bindings_of(LocalSqlTerms)}
    router_units |= {route.offer.terms.unit for route in context.bindings_of(LocalCacheTerms)}
    text = _render(
        context,
        "app.service.j2",
        role=role,
        container=container,
        container_program=CONTAINER_PROGRAM,
        host_port=port_of(layer),
        slice=_slice_name(context),
        command=escape_marks(quote_for_systemd(command)),
        directory=working_dir(layer),
        has_releases=source is not None,
        bin_dirs=[f"{current_release(layer)}/{bin_dir}" for bin_dir in bin_dirs],
        mounts=_mounts(context, current_release(layer)),
        mount_units=[binding.offer.terms.unit for binding in context.bindings_of(SharedFolderTerms)],
        merge_command=merge_command(context),
        has_volumes=bool(AppOptions.of(layer).kept_volumes),
        mount_watcher=mount_watcher(layer),
        socket_dir=SOCKET_DIR if AppOptions.of(layer).php else "",
        permit_file=permit_file(layer),
        drain_program=program_path(layer, "drain"),
        exit_hook=program_path(layer, "ended"),
        sites=context.spec.sites,
        in_charge=IN_CHARGE,
        import_gate=import_gate,
        unmigrated_file=unmigrated_file(layer),
        application=layer.name,
        stop_program=_STOP_PROGRAM,
        speaks_http=role.is_web_server and options.speaks_http,
        instance_unit=web_unit(layer) if options.single and role.is_single and not role.is_web_server else "",
        router_units=sorted(router_units - {""}),
        poolers=[pooler.offer.terms for pooler in context.bindings_of(PooledSqlTerms) if role.is_web_server],
        variables_file=environment_file(layer, is_web_server=role.is_web_server),
    )
    return text.replace(_INSTANCE, "%i")


def stopping_parts(context: Context) -> Iterator[Part]:
    """Yield the programs that let an application's work finish, and that record what is killed."""
    layer = context.layer
    yield launcher_file(_STOP_PROGRAM, "app stopping")
    exit_hook = render(__package__, "ended.sh.j2", name=app_name(layer), application=layer.name, stop=_STOP_PROGRAM)
    yield File(program_path(layer, "ended"), exit_hook, mode=0o755)
    if AppOptions.of(layer).image:
        yield Package("bash-static")
        yield File(INIT_PROGRAM, render(__package__, "supervise.sh.j2", bash=INIT_BASH), mode=0o755)
    else:
        yield File(_SUPERVISOR, render(__package__, "supervise.sh.j2", bash="/bin/bash"), mode=0o755)


def variables_program() -> File:
    """Return the program that gives a plain application its variables, once it runs as the application's user."""
    return File(_VARIABLES_PROGRAM, render(__package__, "with-variables.sh.j2"), mode=0o755)


def _import_gate(context: Context) -> str:
    """Return the file that workers and jobs wait for while data is being imported; "" if there is no import."""
    if live_import := context.spec.live_imports.get(context.layer.name):
        return opened_file(live_import)
    # This file never appears. Instead, the import of a dump ends with an apply, which rewrites the units without it.
    return "/nonexistent" if is_awaiting_import(context.spec, context.layer) else ""


def _render(context: Context, template: str, **values: object) -> str:
    """Render a template with ``values``, and with the values that units and scripts have in common."""
    layer = context.layer
    return render(
        __package__,
        template,
        user=app_name(layer),
        environment=environment_file(layer),
        sandbox=SANDBOX,
        image_check=IMAGE_CHECK_UNIT,
        scratch=scratch_folders(layer),
        safe_root=f"{SAFE_MOUNT_ROOT}/{app_name(layer)}",
        safe_paths=_safe_mount_paths(context),
        mount_program=program_path(layer, "mounts"),
        volume_program=program_path(layer, "volumes"),
        folder_wait_program=folder_wait_program(context),
        shared_root=MOUNT_ROOT,
        supervisor=_SUPERVISOR,
        linger_s=_COMMAND_LINGER_S,
        **values,
    )


def ports_drop_in(context: Context, name: str) -> File:
    """Return a drop-in that keeps a program from taking the ports of other services while those restart.

    The list of ports changes whenever a layer is added. It is kept outside the unit, and applies from the next start,
    so that adding a layer does not restart all applications.

    A container gets an empty list: it cannot take the host's ports, and a list would block those ports inside the
    container instead. The empty drop-in overwrites the one that Holdfast 1.0 wrote. If it were left out, an apply
    would delete the old file only after the container's restart, which is too late.
    """
    ports = () if AppOptions.of(context.layer).image else context.egress.ports
    other_ports = [port for port in ports if port != port_of(context.layer)]
    return File(f"/etc/systemd/system/{name}.d/ports.conf", render(__package__, "ports.conf.j2", ports=other_ports))


def _slice_name(context: Context) -> str:
    """Return the slice in which an application's units share its ``memory_limit``; "" if it has no limit."""
    # systemd reads dashes as nesting, so the slice of "app-shop" would lie inside the slice of "app".
    name = app_name(context.layer).replace("-", "_")
    return f"system-{name}.slice" if AppOptions.of(context.layer).memory_limit else ""


def memory_limit_parts(context: Context) -> tuple[File, ...]:
    """Return the slice with the application's ``memory_limit``, if it has one. A new limit needs no restart."""
    if not (name := _slice_name(context)):
        return ()
    limit_bytes = context.options.memory_bytes(context.host.name)
    text = render(__package__, "app.slice.j2", name=app_name(context.layer), limit_bytes=limit_bytes)
    return (File(f"/etc/systemd/system/{name}", text),)


def render_runner_script(context: Context) -> str:
    """Return the script that runs one command as the application's user, with its environment and its PATH."""
    if AppOptions.of(context.layer).image:
        options = escape_marks(" ".join(container_options(context)))
        podman_run = podman_run_command(context, is_web_server=False)
        return _render(context, "run-container.sh.j2", run=podman_run, options=options, key=ENVIRONMENT_ANNOTATION)
    mounts, mount_paths = _mounts(context, "$directory"), paths_to_mount_points(context.layer)
    return _render(context, "run.sh.j2", bin_dirs=DEPENDENCY_BIN_DIRS, mounts=mounts, mount_paths=mount_paths)


def _mounts(context: Context, release_dir: str) -> tuple[tuple[str, str], ...]:
    return (*code_mounts(context.spec, context.layer, release_dir), *writable_mounts(context.spec, context.layer))


def _safe_mount_paths(context: Context) -> dict[str, str]:
    """Return a path below `SAFE_MOUNT_ROOT` for each folder that the units mount from `app_data_dir`.

    Root bind-mounts the folder at that path, and the units mount it from there, because the application could replace
    the original folder with a symlink.
    """
    layer = context.layer
    data_prefix = f"{app_data_dir(layer)}/"
    inner_folders = (folder for folder, _ in _mounts(context, "") if folder.startswith(data_prefix))
    return {
        folder: f"{SAFE_MOUNT_ROOT}/{app_name(layer)}/{folder.removeprefix(data_prefix).replace('/', '+')}.d"
        for folder in inner_folders
    }


def mount_program_parts(context: Context) -> tuple[File, ...]:
    """Return the program that bind-mounts the application's folders below `SAFE_MOUNT_ROOT`, if it has any."""
    layer = context.layer
    if AppOptions.of(layer).image:
        folders = local_data_folders(context.spec, layer)
        text = _render(
            context, "volume.sh.j2", source=app_data_dir(layer), target=nosymfollow_mount(layer), folders=folders
        )
    elif _safe_mount_paths(context):
        text = _render(context, "mounts.sh.j2")
    else:
        return ()
    return (File(program_path(layer, "mounts"), text, mode=0o755),)


def quote_for_systemd(command: str) -> str:
    """Quote a command's arguments for ``ExecStart=``: no shell, no specifiers, no variables."""
    return " ".join(map(systemd_word, shlex.split(command)))
