"""Translate an application's Compose services into the options of its layer in the cluster file."""

import os
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any

from holdfast.common.errors import KnownError
from holdfast.config.fields import FieldError, check_command
from holdfast.config.sources.project_folder import ProjectFolder, real_path
from holdfast.config.validation.plain_secrets import has_secret
from holdfast.features.init.compose.files import find_development_sign
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.roles import Application, health_url, runs_once
from holdfast.features.init.compose.services import OUTSIDE_PROJECT, Mount, Service, count_replicas
from holdfast.features.init.compose.variables import SECRET_MARK, Variables

Options = dict[str, Any]
# The folder beside the cluster file for the files that a translation writes.
SETTINGS_FOLDER = "settings"
# A read-only folder with more files than this is probably code, not configuration.
_MAX_SETTINGS_FILES = 20
_MAX_WORKER_NAME_LENGTH = 31
_HOST_PATH = re.compile(r"/((dev|proc|sys|run|var/run|lib/modules|var/lib/docker)(/.*)?|etc/(localtime|timezone))?")
_SIZE_UNITS = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30}

_TRANSLATED_KEYS = re.compile(
    "image|build|command|entrypoint|environment|env_file|volumes|tmpfs|secrets|configs|ports|expose|healthcheck"
    r"|profiles|scale|mem_limit|deploy\.(resources\.limits\.memory|replicas)|x-.*"
)
_REASONS_BY_IGNORED_KEY = {
    "restart|deploy.restart_policy.*|depends_on|init|pull_policy|container_name|logging|stdin_open|tty": (
        "not needed: Holdfast names, starts, restarts and logs containers itself"
    ),
    "networks|links|hostname|network_mode|extra_hosts|dns": "Holdfast has no Compose networks or host names",
    "user|group_add": "the container runs as the image's own user",
    "privileged|cap_add|cap_drop|devices|gpus|security_opt|sysctls|pid|ipc": (
        "all containers get the same few privileges, and no devices"
    ),
    "labels|deploy.labels": "containers get no labels; the edge routes by `domains`",
}


@dataclass(slots=True)
class Project:
    """The Compose project that is being translated, and the output collected so far.

    - ``reader``: decides which paths belong to the project.
    - ``folder`` and ``cluster_folder``: where the Compose file is, and where the cluster file goes.
    - ``files``: the texts of the files to write, by their paths relative to ``cluster_folder``.
    """

    reader: ProjectFolder
    folder: Path
    cluster_folder: Path
    services: Sequence[Service]
    variables: Variables
    report: Report
    files: dict[str, str] = field(default_factory=dict)

    def relative_path(self, path: Path) -> str:
        """Return a path relative to the folder of the cluster file."""
        return os.path.relpath(real_path(path), real_path(self.cluster_folder))

    def add_file(self, app: Application, target: str, text: str) -> str:
        """Plan a new file that appears at ``target`` in an application's containers, and return its path."""
        path = f"{SETTINGS_FOLDER}/{app.layer}{target}"
        self.files[path] = self.variables.hide_known(text)
        return path


def layer_options(app: Application, settings: dict[str, str], project: Project) -> Options:
    """Return the options of an application that do not depend on other layers. Some of them may be empty.

    ``settings`` maps paths in the container to generated files. A Compose mount at one of these paths is ignored.
    """
    main, report = app.main, project.report
    options: Options = {"kind": "app", **_image_options(main, project), "command": ""}
    options |= {"domains": [app.domain] if app.domain else [], "clients": [], "port": app.port or 80}
    options |= {
        "health": _choose_health_check(app, report),
        "single": _is_single(main),
        "memory_limit": _memory_limit(main),
    }
    options |= {"volumes": {}, "settings": dict(settings), "before_release": "", "workers": {}}
    if not app.port:
        report.add(
            f"{main.name}.ports",
            "no HTTP port is given, so 80 is assumed: set `port` to the port that the image listens on",
            is_obstacle=True,
        )
    for port in main.ports.keys() - {app.port}:
        report.add(f"{main.name}.ports ({port})", "the edge publishes only one HTTP port for each application")
    if main.ports and not app.domain:
        report.add(
            f"{main.name}.ports",
            "not published: only the applications in `clients` can reach it. To publish it, set `domains` instead",
        )
    if "fpm" in main.image.rpartition("/")[2]:
        report.add(f"{main.name}.image", "it speaks FastCGI: choose an image that serves HTTP", is_obstacle=True)
    options["command"] = _translate_command(app, main, options, project)
    for service in app.services:
        for mount in service.mounts:
            if mount.target not in settings:
                _add_mount(app, service, mount, options, project)
        _report_other_keys(service, report)
    for helper in app.helpers:
        _add_helper(app, helper, options, project)
    return options


def _image_options(service: Service, project: Project) -> Options:
    build, image = service.keys.get("build"), service.image
    if build:
        context, build_file = project.folder / build.get("context", "."), build.get("dockerfile", "Dockerfile")
        if not project.reader.resolve(context) or not ProjectFolder(context).resolve(build_file):
            project.report.add(f"{service.name}.build", OUTSIDE_PROJECT, is_obstacle=not image)
        elif (
            SECRET_MARK.search(f"{context}{build_file}") or real_path(context / build_file) in project.variables.files
        ):
            raise KnownError(
                f"{service.name}.build: write the paths of its folder and Dockerfile in the Compose file"
            )
        elif project.reader.find_file(context / build_file) or not image:
            options = {"source": project.relative_path(context), "image": os.path.normpath(build_file)}
            return options | _build_options(service, project)
        else:
            project.report.add(f"{service.name}.build", f"{build_file} does not exist, so `image` is pulled instead")
    if not re.fullmatch(r"[\w«].*[^/:]", image) or "/:" in image:
        project.report.add(
            f"{service.name}.image",
            "the image's name is incomplete: define the variables that it uses in .env",
            is_obstacle=True,
        )
    registry, separator, _ = image.partition("/")
    if separator and re.search("[.:]|^localhost$", registry):
        return {"image": image.rstrip(":")}
    # Debian's Podman has no default registry. With the prefix docker://, it resolves names as Docker does. It then
    # refuses a name that has both a tag and a digest, so the tag is removed from such a name.
    return {"image": f"docker://{re.sub(':[^:/]*@', '@', image).rstrip(':')}"}


def _build_options(service: Service, project: Project) -> Options:
    build, variables, place = service.keys["build"], project.variables, f"{service.name}.build"
    if sign := find_development_sign(service, ProjectFolder(project.folder)):
        project.report.add(service.name, f"it {sign}: use a Compose file for production", is_obstacle=True)
    for key in sorted(build.keys() - {"context", "dockerfile", "target", "args"}):
        project.report.add(f"{place}.{key}", "not supported: move this setting into the Dockerfile")
    arguments = {}
    for name, text in (build.get("args") or {}).items():
        if (value := variables.look_up(name, {}) if text is None else text) is None:
            continue
        if SECRET_MARK.search(variables.hide_private(variables.hide_marked(name, value))) or has_secret(value):
            reason = "left out, because it may be a secret: add it to `build_args` or `build_secrets`"
            project.report.add(f"{place}.args.{name}", reason, is_obstacle=True)
        else:
            arguments[name] = value
    return {"build_target": build.get("target", ""), "build_args": arguments}


def _choose_health_check(app: Application, report: Report) -> str:
    """Return the option ``health``: the path to request, or "tcp" to check only that the port is open."""
    url = health_url(app.main)
    if url and url.port == app.port:
        return url.path
    if "healthcheck" in app.main.keys:
        report.add(f"{app.main.name}.healthcheck", "replaced with a check that the port is open")
    return "tcp"


def _is_single(service: Service) -> bool:
    """Return whether Compose runs only one instance, in which case running several may be unsafe."""
    return count_replicas(service.keys) == 1


def _memory_limit(service: Service) -> str:
    limits = service.keys.get("deploy", {}).get("resources", {}).get("limits", {})
    limit = service.keys.get("mem_limit", limits.get("memory", ""))
    match = re.fullmatch(r"(\d+(?:\.\d+)?) *([kmg]?)i?b?", limit.lower())
    megabytes = round(float(match[1]) * _SIZE_UNITS[match[2]] / 2**20) if match else 0
    return f"{megabytes}m" if megabytes else ""


def _translate_command(app: Application, service: Service, options: Options, project: Project) -> str:
    """Return a service's entrypoint and command as one line; "" if it has none, or it cannot be translated."""
    argv, place = [*service.entrypoint, *service.command], f"{service.name}.command"
    if service.entrypoint:
        reason = "passed as arguments to the image's own entrypoint, which in most images runs them"
        project.report.add(f"{service.name}.entrypoint", reason)
    argv = [project.variables.hide_known(word) for word in argv]
    text = " ".join(argv)
    for other in (other for other in project.services if other is not service and other.may_be_named_in(text)):
        if re.search(rf"[\s@]{other.host_pattern}[: ]\d+|(-h ?|host[= ]|//){other.host_pattern}\b", text):
            project.report.add(place, f"the host name {other.name} does not exist: use a variable", is_obstacle=True)
    is_shell_script = len(argv) > 2 and re.fullmatch("-[a-z]*c", argv[-2]) and argv[0].endswith("sh")
    if is_shell_script and re.search("\n|«", argv[-1].strip()) and not has_secret(text):
        # The script has several lines, or a placeholder for a secret («NAME»). The option `command` allows neither,
        # so the script goes into a settings file.
        target = f"/opt/compose/{service.name}.sh"
        options["settings"][target] = project.add_file(app, target, argv[-1])
        argv[-1] = f". {target}"
    if any(map(SECRET_MARK.search, argv)) or has_secret(text):
        reason = "left out, because it contains a password or a value from .env: pass that in a variable"
        project.report.add(place, reason, is_obstacle=True)
        return ""
    if argv and re.match("[^/-].*/", argv[0]):
        # The option `command` cannot begin with a relative path, so env starts the program.
        argv.insert(0, "env")
    command = shlex.join(word.strip() for word in argv)
    try:
        # The main command may begin with a flag, which is passed to the image's entrypoint. The check requires a
        # program name, so a dummy one is put in front.
        begins_with_flag = service is app.main and command.startswith("-")
        check_command(f"entrypoint {command}" if begins_with_flag else command)
    except FieldError:
        project.report.add(place, "left out: it must be one line that begins with a program", is_obstacle=True)
        return ""
    return command


def _add_helper(app: Application, helper: Service, options: Options, project: Project) -> None:
    """Add a service with the application's image to ``options``, as a worker or as the command before a release."""
    main, report = app.main, project.report
    if not (helper.entrypoint or helper.command):
        report.add(helper.name, f"left out: it has the image of {main.name}, but a worker needs a command of its own")
        return
    if not (command := _translate_command(app, helper, options, project)):
        return
    if runs_once(helper, project.services):
        options["before_release"] = " && ".join(filter(None, (options["before_release"], command)))
        report.add(helper.name, "becomes `before_release`, which bypasses the image's entrypoint: check the command")
    else:
        name = re.sub("[^a-z0-9]+", "-", helper.name.lower()).removeprefix(f"{app.layer}-").lstrip("-0123456789")
        options["workers"][name[:_MAX_WORKER_NAME_LENGTH]] = {"command": command, "single": _is_single(helper)}
        if main.depends_on(helper) and (health_url(helper) or "expose" in helper.keys):
            reason = f"becomes a worker, so {main.name} cannot connect to it: run both programs in one container"
            report.add(helper.name, reason, is_obstacle=True)
    for key in helper.keys.keys() & {"healthcheck", "mem_limit", "expose"}:
        report.add(f"{helper.name}.{key}", "a worker has no such option")
    for name in (name for name, text in helper.environment.items() if main.environment.get(name) != text):
        report.add(
            f"{helper.name}.environment.{name}", f"left out: this service gets the same variables as {main.name}"
        )


def _add_mount(app: Application, service: Service, mount: Mount, options: Options, project: Project) -> None:
    """Add a mount to the ``volumes`` or the ``settings`` in ``options``."""
    place, report = f"{service.name}.{mount.key} ({mount.target})", project.report
    # In Compose such paths mean the server. Here they would mean the operator's computer. A private path is unknown.
    is_elsewhere = mount.source.startswith("~") or "«" in mount.source
    path = None if is_elsewhere else project.reader.resolve(project.folder / mount.source)
    # If the source is not there, guess from its name: app.conf and Caddyfile are files, but conf.d is a folder.
    has_file_name = re.search(r"[^./]\.(?!d$)\w+$|file$", mount.target if "«" in mount.source else mount.source)
    is_folder = path and os.path.isdir(path)  # noqa: PTH112 (Path.is_dir raises PermissionError)
    file = path and project.reader.find_file(path)
    is_file = mount.key in ("secrets", "configs") or (mount.is_bind and not is_folder and (file or has_file_name))
    if mount.source.endswith(("docker.sock", "podman.sock")):
        reason = "left out: there is no Docker socket, so whatever starts or watches containers cannot work"
        report.add(place, reason, is_obstacle=service is app.main)
    elif _HOST_PATH.fullmatch(mount.source) or mount.target in ("/etc/localtime", "/etc/timezone"):
        report.add(place, "left out: containers cannot mount the server's files or devices")
    elif not mount.target.startswith("/") or ".." in mount.target.split("/"):
        report.add(place, "left out: the path in the container must be absolute, and without ..", is_obstacle=True)
    elif mount.key == "tmpfs":
        options["volumes"][mount.target] = "temporary"
    elif mount.content is not None:
        options["settings"][mount.target] = project.add_file(app, mount.target, mount.content)
    elif is_file and file:
        options["settings"][mount.target] = project.relative_path(file)
    elif not path and mount.is_bind and (is_file or mount.is_read_only):
        report.add(place, OUTSIDE_PROJECT, is_obstacle=True)
    elif is_file:
        report.add(
            place, "left out: its file does not exist. Create it, and add it under `settings`", is_obstacle=True
        )
    else:
        may_be_configuration = mount.is_bind and (mount.is_read_only or mount.target.startswith("/etc/"))
        found = path.rglob("*") if path and is_folder and may_be_configuration else ()
        files = sorted(islice(filter(project.reader.find_file, found), _MAX_SETTINGS_FILES + 1))
        if path and 0 < len(files) <= _MAX_SETTINGS_FILES:
            options["settings"] |= {
                f"{mount.target}/{file.relative_to(path)}": project.relative_path(file) for file in files
            }
            return
        options["volumes"][mount.target] = "shared"
        if mount.is_bind:
            report.add(place, "becomes a volume: the folder's existing files are not copied")
        if mount.is_read_only:
            report.add(place, "becomes writable: only `settings` are read-only")


def _report_other_keys(service: Service, report: Report) -> None:
    """Report each key of a service that is not translated, with the reason."""

    def list_key_paths(key: str, value: Any) -> list[str]:
        """Expand the nested keys below ``deploy`` into dotted paths, such as deploy.resources.limits.cpus."""
        if key.startswith("deploy") and not key.endswith("labels") and isinstance(value, dict):
            return [path for name, child in value.items() for path in list_key_paths(f"{key}.{name}", child)]
        return [key]

    for key in (path for name, value in service.keys.items() for path in list_key_paths(name, value)):
        if not _TRANSLATED_KEYS.fullmatch(key):
            reasons = (reason for pattern, reason in _REASONS_BY_IGNORED_KEY.items() if re.fullmatch(pattern, key))
            report.add(f"{service.name}.{key}", next(reasons, "a cluster file has no such option"))
