"""Applications in containers: the commands with which podman builds and runs them. See also `network.py`.

A release is the image itself, as a directory in the OCI layout. Podman loads it from there at each start and caches
the unpacked layers. Losing that cache costs only seconds.
"""

import json
import posixpath
import re
import shlex
from collections.abc import Callable, Iterable, Iterator

from holdfast.config.options.volumes import container_root_prefix, id_map_options, unpack_options
from holdfast.config.shell_lines import is_compound, needs_shell
from holdfast.config.sources.project_folder import STATE_FOLDER
from holdfast.config.sources.recipe import REBUILD_VARIABLE, Recipe
from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import File
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render
from holdfast.engines.app.dockerfile import Dockerfile, adapt_dockerfile
from holdfast.engines.app.environment import CA_FILE
from holdfast.engines.app.network import podman_run_command
from holdfast.engines.app.spec import (
    ARCHIVE_SUFFIXES,
    REGISTRY_PASSWORD,
    SAFE_MOUNT_ROOT,
    AppOptions,
    app_data_dir,
    app_name,
    container_id_range,
    current_release,
    environment_file,
    install_dir,
)
from holdfast.engines.app.volumes import volume_options

CONTAINER_PACKAGES = ("catatonit", "podman")
# The init of containers, and its interpreter, which is mounted because an image may have no shell.
INIT_PROGRAM, INIT_BASH = f"{LIBRARY}/container-init", "/run/holdfast-bash"
PODMAN = "/usr/bin/podman --events-backend=none"
IMAGE_CHECK_UNIT = "holdfast-image-check.service"
CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID")
_IMAGE_TAG = "holdfast/built"
# What podman reads instead of the project's own files. No source contains this folder.
_DOCKERFILE, _IGNORE_FILE = f"{STATE_FOLDER}/Dockerfile", f"{STATE_FOLDER}/ignore"
# An image's name without a registry, whose name would have a dot or a port.
_SHORT_NAME = re.compile(r"(?![^/]*[.:][^/]*/|localhost/)\w.*")
# This annotation of a container names the file with its variables, for `service/oci_hook.py`.
ENVIRONMENT_ANNOTATION = "holdfast.environment"
_HOOKS_DIR = f"{LIBRARY}/oci-hooks"
# A power cut can damage the images that podman has unpacked. So each store is checked at its first use after a boot.
_CHECK_STORAGE = "test -e {marker} || {{ " + PODMAN + " system check --repair --force; touch {marker}; }}"
_BUILD_ENVIRONMENT = {
    # Each command of a build has a /tmp of its own, so a login to a registry ends with the command.
    "REGISTRY_AUTH_FILE": "/tmp/registry.json",  # noqa: S108
    # The folders of `RUN --mount=type=cache` are kept here, in the application's store.
    "TMPDIR": "/var/lib/containers",
}
# An image may have owners beyond the application's range of IDs. It is still saved with its original owners.
_UNPACKING_PODMAN = "podman --storage-opt=.ignore_chown_errors=true"
# Extracts the image's name from the output of `podman load`.
_LOADED_NAME_FILTER = "sed -n 's/^Loaded image[^:]*: //p'"


def container_recipe(layer: Layer, read_file: Callable[[str], str]) -> Recipe:
    """Return the recipe that obtains an application's image. Raises ValueError for a missing or bad Dockerfile."""
    options = AppOptions.of(layer)
    inputs: dict[str, str] = {}
    preparations = _login_commands(options)
    if options.has_dockerfile:
        dockerfile, ignore_rules = _read_dockerfile(options, read_file), _read_ignore_rules(options, read_file)
        inputs = {_DOCKERFILE: dockerfile.text, _IGNORE_FILE: f"{ignore_rules}\n{STATE_FOLDER}\n"}
        preparations += (
            *_short_name_commands(dockerfile.images),
            *_context_commands(options, dockerfile, ignore_rules),
        )
    elif not options.source:
        preparations += _short_name_commands((options.image,))
    # Image layers are saved uncompressed, so that a server which receives the release can recognise the data that it
    # already has.
    save_command = f"podman save --quiet --uncompressed --format=oci-dir --output=. {_IMAGE_TAG}"
    final_commands = (
        _CHECK_STORAGE.format(marker="~/checked"),
        " && ".join((*preparations, _obtain_image_command(options))),
        f"find . -mindepth 1 -delete && {save_command}",
        "podman image prune --force --external --filter=until=336h",
    )
    return Recipe(
        install_dir(layer),
        (*CONTAINER_PACKAGES, "nftables"),
        inputs=inputs,
        finish=final_commands,
        environment=_BUILD_ENVIRONMENT,
        secrets=(*((REGISTRY_PASSWORD,) if options.registry else ()), *options.build_secrets),
        on_server=True,
        what=options.image if options.source else "an image",
    )


def _read_dockerfile(options: AppOptions, read_file: Callable[[str], str]) -> Dockerfile:
    if not (text := read_file(options.image)):
        raise ValueError(f"it has no {options.image}")
    try:
        return adapt_dockerfile(text, options.build_args)
    except ValueError as error:
        raise ValueError(f"{options.image}: {error}") from None


def _read_ignore_rules(options: AppOptions, read_file: Callable[[str], str]) -> str:
    """Return the text of the file that keeps paths out of a build. One that is named after the Dockerfile wins."""
    prefixes = (options.image, posixpath.join(options.build_context, ""))
    names = (f"{prefix}.{kind}ignore" for prefix in prefixes for kind in ("container", "docker"))
    return next(filter(None, map(read_file, names)), "")


def _login_commands(options: AppOptions) -> tuple[str, ...]:
    """Return the command that logs in to the registry, if one is configured."""
    user, _, registry = options.registry.rpartition("@")
    login = f"podman login --username={shlex.quote(user)} --password-stdin {registry}"
    return (f'printf %s "${REGISTRY_PASSWORD}" | {login}',) if user else ()


def _short_name_commands(images: Iterable[str]) -> tuple[str, ...]:
    """Return the command that fetches images from where Docker would, if the server's settings name no registry.

    Podman then knows the short names from its store. A failure is left to the build, which may not need the image.
    """
    names, pull = shlex.join(filter(_SHORT_NAME.fullmatch, images)), f"{_UNPACKING_PODMAN} pull --quiet"
    is_unknown = f'! podman image exists "$name" && {pull} "$name" 2>&1 | grep -q "did not resolve to an alias"'
    return (f'for name in {names}; do {is_unknown} && {pull} "docker://$name" || true; done',) if names else ()


def _context_commands(options: AppOptions, dockerfile: Dockerfile, ignore_rules: str) -> Iterator[str]:
    """Yield the commands that make podman see the build's context as Docker does."""
    context = f"./{options.build_context}"
    if paths := [f"{context}/{path}" for path in dockerfile.mounted_paths]:
        # The time of a mounted file is part of the key of podman's cache.
        yield f"touch --no-create --no-dereference --date=2000-01-01 {shlex.join(paths)}"
    if re.search(r"(?m)^\s*!.*[*?].*/", ignore_rules):
        # Podman enters an ignored folder only for an exception that spells out its path, so each folder gets one.
        folders = f"find {shlex.quote(context)} -mindepth 1 -type d ! -path '*[][+()]*'"
        yield f"{folders} -printf '!%P/{STATE_FOLDER}\\n' >> {_IGNORE_FILE}"


def _obtain_image_command(options: AppOptions) -> str:
    """Return the command that pulls, loads or builds the image, and tags it as `_IMAGE_TAG`."""
    image = shlex.quote(options.image)
    if options.image.startswith("docker://"):
        # The prefix makes podman resolve a short name as Docker does. `podman tag` rejects the prefix, so the image
        # is tagged by its ID.
        return f'image_id=$({_UNPACKING_PODMAN} pull --quiet {image}) && podman tag "$image_id" {_IMAGE_TAG}'
    if not options.source:
        return f"{_UNPACKING_PODMAN} pull --quiet {image} && podman tag {image} {_IMAGE_TAG}"
    if options.image.endswith(ARCHIVE_SUFFIXES):
        load_command = f"{_UNPACKING_PODMAN} load --quiet --input={image}"
        return f'podman tag "$({load_command} | {_LOADED_NAME_FILTER} | head -n 1)" {_IMAGE_TAG}'
    # With --pull=newer, the build falls back to the cached base image if the registry is unreachable.
    freshness = f"--pull=newer ${{{REBUILD_VARIABLE}:+--pull=always --no-cache}}"
    return f"{_UNPACKING_PODMAN} build --network=host {freshness} {shlex.join(_build_arguments(options))}"


def _build_arguments(options: AppOptions) -> Iterator[str]:
    # In podman's own format, SHELL would be ignored.
    yield from ("--format=docker", f"--tag={_IMAGE_TAG}", f"--file={_DOCKERFILE}", f"--ignorefile={_IGNORE_FILE}")
    if options.build_target:
        yield f"--target={options.build_target.lower()}"
    yield from (f"--build-arg={name}={text}" for name, text in options.build_args.items())
    for name in options.build_secrets:
        # Dockerfiles often spell a secret's ID in lowercase.
        yield from (f"--secret=id={secret_id},env={name}" for secret_id in dict.fromkeys((name, name.lower())))
    yield f"./{options.build_context}"


def podman_files() -> Iterator[File]:
    """Yield what all containers of a host share: podman's hook, and the unit that checks its storage after a boot."""
    check = _CHECK_STORAGE.format(marker="/run/holdfast-images-checked")
    yield File(f"/etc/systemd/system/{IMAGE_CHECK_UNIT}", render(__package__, "image-check.service.j2", check=check))
    launcher = launcher_file(f"{LIBRARY}/oci-hook", "app oci_hook", ENVIRONMENT_ANNOTATION)
    hook = {"version": "1.0.0", "hook": {"path": launcher.path}, "when": {"always": True}, "stages": ["precreate"]}
    yield launcher
    yield File(f"{_HOOKS_DIR}/holdfast.json", json.dumps(hook) + "\n")


def container_command(context: Context, name: str, command: str, *, is_web_server: bool, linger_s: int) -> str:
    """Return the command line that runs ``command`` ("" for the image's default) in a container called ``name``.

    For ``linger_s``, see `supervise.sh.j2`.
    """
    directory = current_release(context.layer)
    # The container writes its output to pipes, which podman forwards. With --log-driver=passthrough it would get the
    # journal's socket instead. A socket cannot be opened as /dev/stderr, so Apache, nginx and PHP would not start.
    arguments: tuple[str, ...] = (f"--name={name}", "--replace", "--log-driver=none", f"oci:{directory}")
    if is_compound(command):
        arguments += (INIT_BASH, "-c", command)
    elif needs_shell(command):
        # The container's init expands the line, so that an ENTRYPOINT gets the words and not the call of a shell.
        arguments = ("--env=HOLDFAST_EXPAND=1", *arguments, command)
    else:
        arguments += tuple(shlex.split(command))
    run_command = podman_run_command(context, is_web_server=is_web_server)
    variables_file = environment_file(context.layer, is_web_server=is_web_server)
    variables = f"--annotation={ENVIRONMENT_ANNOTATION}={variables_file}"
    linger = f"--env=HOLDFAST_LINGER_S={linger_s}"
    return " ".join((run_command, *container_options(context), variables, linger, *map(shlex.quote, arguments)))


def unpack_command(layer: Layer) -> str:
    """Return the command line that unpacks the live image, so that its first container starts at once.

    The command creates a container that never runs. That container also keeps the image from being pruned.
    """
    first_id, _ = container_id_range(layer)
    options = " ".join(unpack_options(first_id))
    return f"{PODMAN} create {options} --name={app_name(layer)} oci:{current_release(layer)}"


def nosymfollow_mount(layer: Layer) -> str:
    """Return the path at which `app_data_dir` is mounted with ``nosymfollow``."""
    return f"{SAFE_MOUNT_ROOT}/{app_name(layer)}/volume"


def as_container_root(layer: Layer, argv: tuple[str, ...]) -> tuple[str, ...]:
    """Wrap ``argv`` so that it runs outside the container, but as the container's root and with its ID map.

    The command can read and write the files of all the container's users, and has no other privileges.
    """
    first_id, _ = container_id_range(layer)
    # The container's root cannot enter `app_data_dir` until a container has run on this host. So that folder is used
    # only if the application has `files`; volumes are stored elsewhere.
    state_dir = app_data_dir(layer) if AppOptions.of(layer).files else "/"
    return (*container_root_prefix(first_id), "env", f"STATE_DIRECTORY={state_dir}", *argv)


def container_options(context: Context) -> Iterator[str]:
    """Yield the podman options for all containers of an application. The caller adds `ENVIRONMENT_ANNOTATION`."""
    data_dir = app_data_dir(context.layer)
    # The processes stay in the unit's cgroup, so limiting, freezing or stopping the unit applies to them.
    yield from ("--rm", "--quiet", "--init", "--cgroups=disabled", f"--hooks-dir={_HOOKS_DIR}")
    # Podman's own init exits with the command, and the kernel then kills all other processes of the container.
    yield from (f"--init-path={INIT_PROGRAM}", f"--volume=/usr/bin/bash-static:{INIT_BASH}:ro")
    first_id, _ = container_id_range(context.layer)
    yield from id_map_options(first_id)
    # These capabilities suffice for images that start as root, prepare their files and then switch to another user.
    yield from ("--cap-drop=all", f"--cap-add={','.join(CAPABILITIES)}", "--security-opt=no-new-privileges")
    yield from (f"--volume={data_dir}:{data_dir}", f"--volume={CA_FILE}:{CA_FILE}:ro")
    # `data_dir` is mounted a second time only for the flag U, which makes podman chown it to the image's user.
    yield f"--volume={nosymfollow_mount(context.layer)}:/run/holdfast-owned:U"
    yield from volume_options(context.spec, context.layer)
