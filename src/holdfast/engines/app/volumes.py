"""The options ``volumes`` and ``settings`` of an image: what is mounted into its containers."""

import re
from collections.abc import Iterator

from holdfast.config.options.folders import MOUNT_ROOT, first_container_id, volume_folders
from holdfast.config.options.volumes import CONTENTS, VolumeSettings, find_enclosing
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.parts import Directory, File, Part
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.templates import render
from holdfast.engines.app.spec import AppOptions, app_data_dir, app_name, program_path
from holdfast.host import records

# How long a start may go without progress. Filling a new shared volume from the image can be slow.
SEED_STALL_S = 600
_PACKAGE_SETTINGS = re.compile(r"/etc/[a-z0-9][\w.-]*/(\w[\w.-]*/)*\w[\w.-]*")
_KERNEL_PATH = re.compile(r"/(dev|proc|sys)(/.*)?")


def volume_parts(spec: Spec, layer: Layer) -> Iterator[Part]:
    """Yield the programs and units that check, prepare and watch the volumes of an image."""
    options, name = AppOptions.of(layer), app_name(layer)
    folders, program = volume_folders(spec, layer), program_path(layer, "volumes")
    settings = VolumeSettings(layer.name, name, first_container_id(layer), dict(options.volumes), folders, MOUNT_ROOT)
    # The launcher must exist when `before_release` runs. It names no `unit` to restart, so it is installed early.
    yield launcher_file(program, "app volumes", records.to_json(settings))
    if options.settings:
        yield Directory(_settings_folder(layer), mode=0o700)
    if watcher := mount_watcher(layer):
        yield File(watcher, render(__package__, "watch-mounts.sh.j2", name=name), mode=0o755)


def volume_options(spec: Spec, layer: Layer) -> Iterator[str]:
    """Yield the podman options that mount the volumes and the settings files."""
    options, folders = AppOptions.of(layer), volume_folders(spec, layer)
    for path in sorted(options.volumes):
        if path in folders:
            # "exec" overrides the shared folder's noexec, because images run Git hooks and plugins from volumes.
            yield f"--volume={folders[path]}/{CONTENTS}:{path}:exec,nosuid,nodev"
        else:
            # A temporary volume has no folder. podman creates an anonymous volume, and removes it with the container.
            yield f"--volume={path}"
    for path in sorted(options.settings):
        yield f"--volume={settings_path(layer, path)}:{path}:ro"


def settings_path(layer: Layer, path: str) -> str:
    """Return where a host keeps the file that the option ``settings`` puts at ``path``."""
    return f"{_settings_folder(layer)}/{path[1:].replace('/', '+')}" if AppOptions.of(layer).image else path


def _settings_folder(layer: Layer) -> str:
    return f"/etc/holdfast/{app_name(layer)}-settings"


def mount_watcher(layer: Layer) -> str:
    """Return the program that restarts a container that has lost a mount; "" if no mount lies inside a volume."""
    options = AppOptions.of(layer)
    is_nested = any(find_enclosing(path, options.kept_volumes) for path in options.mount_points)
    return program_path(layer, "watch-mounts") if is_nested else ""


def check_volumes(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse volumes and settings files that cannot be set up as configured."""
    options = AppOptions.of(layer)
    for path, kind in options.volumes.items():
        if error := _find_volume_error(spec, layer, path, kind):
            yield Problem(("layers", layer.name, "volumes", path), *error)
    for path in options.settings:
        location = ("layers", layer.name, "settings", path)
        if not options.image and not _PACKAGE_SETTINGS.fullmatch(path):
            message = f"{path} must be a file below /etc/NAME, and no part of its path may start with a dot"
            yield Problem(location, message, "only an image can have settings elsewhere", on_key=True)
        elif path in options.volumes or any(other.startswith(f"{path}/") for other in options.mount_points):
            yield Problem(location, f"{path} is a folder, not a file", "list its files one by one", on_key=True)


def _find_volume_error(spec: Spec, layer: Layer, path: str, kind: str) -> tuple[str, str] | None:
    """Return the message and the hint for an invalid volume, or None for a valid one."""
    options = AppOptions.of(layer)
    if not options.image:
        return "only an image has volumes", "name the application's folders under `files`"
    if _KERNEL_PATH.fullmatch(path) or path == app_data_dir(layer):
        return f"every container has its own {path} already", "leave it out"
    if path.startswith(f"{app_data_dir(layer)}/"):
        return f"this volume would hide existing files in {app_data_dir(layer)}", "use a path outside that folder"
    if path[1:] in options.files:
        return f"in an export, {path} would collide with the folder {path[1:]} under `files`", "rename that folder"
    if kind == "shared" and not spec.of_kind("files"):
        return f"the shared volume {path} needs a layer of kind files", f"{sharing_remedy(spec)}; or write `local`"
    if kind == "local" and spec.sites:
        return "only shared volumes are copied to a second site", "write `shared`, or `temporary` for a cache"
    if kind == "local" and options.single and len(layer.hosts) > 1:
        message = f"the application moves to another host at every release, and each host has its own {path}"
        return message, "write `shared`, or `temporary` for a cache; or give the layer one host"
    if kind == "shared" and spec.sites and not options.single:
        message = f"a container at the standby site would use {path} while the mirror replaces its files"
        return message, "add `single: true`, which runs it only at the site in charge"
    return None


def sharing_remedy(spec: Spec) -> str:
    """Return advice on how to add a shared folder, which needs three hosts, to the cluster file."""
    three_hosts = spec.spread_over_zones((), (host.name for host in spec.hosts), 3)
    hosts_option = f", hosts: [{', '.join(three_hosts)}]" if len(spec.hosts) > len(three_hosts) else ""
    first_step = "a third host, and " if len(three_hosts) == 2 else ""
    return f"add {first_step}`uploads: {{kind: files{hosts_option}}}` under `layers`"


def volume_weaknesses(spec: Spec, layer: Layer) -> Iterator[tuple[str, str, str]]:
    """Yield the option, the harm and the remedy for each weakness of an application's volumes."""
    options = AppOptions.of(layer)
    if options.kept_volumes and not spec.of_kind("backup"):
        yield "volumes", "these volumes have no backup", "remove `backup: false`"
