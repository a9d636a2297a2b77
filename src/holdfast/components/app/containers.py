"""Applications in containers: the commands with which podman builds and runs them. See also `network.py`.

A release is the image itself, as a directory in the OCI layout. Podman loads it from there at each start and caches
the unpacked layers. Losing that cache costs only seconds.
"""

import shlex
from collections.abc import Callable, Iterator

from holdfast.components.app.environment import CA_FILE, container_only_variables, environment_variables
from holdfast.components.app.network import podman_run_command
from holdfast.components.app.spec import (
    REGISTRY_PASSWORD,
    SAFE_MOUNT_ROOT,
    AppOptions,
    app_data_dir,
    app_name,
    container_id_range,
    current_release,
    install_dir,
)
from holdfast.components.app.volumes import volume_options
from holdfast.model.component import Context
from holdfast.model.parts import File
from holdfast.model.recipe import BUILD_RUNTIME_DIR, Recipe
from holdfast.model.spec import Layer
from holdfast.model.templates import render
from holdfast.model.volumes import IDS_PER_APP, container_root_prefix, id_map_options, unpack_options

CONTAINER_PACKAGES = ("catatonit", "podman")
PODMAN = "/usr/bin/podman --events-backend=none"
IMAGE_CHECK_UNIT = "holdfast-image-check.service"
# These suffixes distinguish an image archive from a Containerfile.
ARCHIVE_SUFFIXES = (".tar", ".tar.gz", ".tgz")
CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID")
_IMAGE_TAG = "holdfast/built"
# This variable keeps `podman build` from using ID-mapped mounts. Root is unmapped on such a mount, so a COPY of
# a folder would fail with EOVERFLOW.
_NO_IDMAP = "_CONTAINERS_OVERLAY_DISABLE_IDMAP=yes"
# A power cut can damage the images that podman has unpacked. So the first container or build after each boot checks
# podman's storage.
_CHECKED_FILE = "/run/holdfast-images-checked"
_CHECK_STORAGE = f"test -e {_CHECKED_FILE} || {{ {PODMAN} system check --repair --force; touch {_CHECKED_FILE}; }}"
# Extracts the image's name from the output of `podman load`.
_LOADED_NAME_FILTER = "sed -n 's/^Loaded image[^:]*: //p'"


def container_recipe(layer: Layer, read_file: Callable[[str], str]) -> Recipe:
    """Return the recipe that obtains an application's image. Raises ValueError if its Containerfile is missing."""
    options = AppOptions.of(layer)
    if options.source and not options.image.endswith(ARCHIVE_SUFFIXES) and not read_file(options.image):
        raise ValueError(f"it has no {options.image}")
    # Image layers are saved uncompressed, so that a server which receives the release can recognise the data that it
    # already has.
    save_command = f"podman save --quiet --uncompressed --format=oci-dir --output=. {_IMAGE_TAG}"
    final_commands = (
        _CHECK_STORAGE,
        *_login_commands(options),
        _obtain_image_command(layer),
        "find . -mindepth 1 -delete",
        save_command,
    )
    description = options.image if options.source else "an image"
    secrets = (REGISTRY_PASSWORD,) if options.registry else ()
    # The registry login goes into the build's own runtime folder. By default podman would store the password where
    # any later root session could use it.
    auth_env = {"REGISTRY_AUTH_FILE": f"{BUILD_RUNTIME_DIR}/registry.json"} if options.registry else {}
    return Recipe(
        install_dir(layer),
        CONTAINER_PACKAGES,
        finish=final_commands,
        environment=auth_env,
        secrets=secrets,
        on_server=True,
        what=description,
    )


def _login_commands(options: AppOptions) -> Iterator[str]:
    """Yield the command that logs in to the registry, if one is configured."""
    user, _, registry = options.registry.partition("@")
    if user:
        yield f'echo "${REGISTRY_PASSWORD}" | podman login --username={shlex.quote(user)} --password-stdin {registry}'


def _obtain_image_command(layer: Layer) -> str:
    """Return the command that pulls, loads or builds the image, and tags it as `_IMAGE_TAG`."""
    options = AppOptions.of(layer)
    image = shlex.quote(options.image)
    if options.image.startswith("docker://"):
        # The prefix makes podman resolve a short name as Docker does. `podman tag` rejects the prefix, so the image
        # is tagged by its ID.
        return f'image_id=$(podman pull --quiet {image}) && podman tag "$image_id" {_IMAGE_TAG}'
    if not options.source:
        return f"podman pull --quiet {image} && podman tag {image} {_IMAGE_TAG}"
    if options.image.endswith(ARCHIVE_SUFFIXES):
        return f'podman tag "$(podman load --quiet --input={image} | {_LOADED_NAME_FILTER} | head -n 1)" {_IMAGE_TAG}'
    # The Containerfile's RUN lines get the user IDs of the application's containers. If they ran as the host's root,
    # the firewall would not restrict them.
    id_maps = " ".join(
        f"--userns-{kind}-map=0:{container_id_range(layer)[0]}:{IDS_PER_APP}" for kind in ("uid", "gid")
    )
    # With --pull=newer, the build falls back to the cached base image if the registry is unreachable.
    return f"{_NO_IDMAP} podman build --network=host {id_maps} --pull=newer --tag={_IMAGE_TAG} --file={image} ."


def image_check_unit_file() -> File:
    """Return the unit that checks podman's storage after a boot. All containers of the host wait for it."""
    return File(
        f"/etc/systemd/system/{IMAGE_CHECK_UNIT}", render(__package__, "image-check.service.j2", check=_CHECK_STORAGE)
    )


def container_command(context: Context, name: str, command: str, *, is_web_server: bool) -> str:
    """Return the command line that runs ``command`` ("" for the image's default) in a container called ``name``."""
    directory = current_release(context.layer)
    # The container writes its output to pipes, which podman forwards. With --log-driver=passthrough it would get the
    # journal's socket instead. A socket cannot be opened as /dev/stderr, so Apache, nginx and PHP would not start.
    arguments = (f"--name={name}", "--replace", "--log-driver=none", f"oci:{directory}", *shlex.split(command))
    run_command = podman_run_command(context, is_web_server=is_web_server)
    return " ".join((run_command, *container_options(context), *map(shlex.quote, arguments)))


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
    """Yield the podman options for all containers of an application.

    Most environment variables are passed by name only, and podman takes their values from its own environment.
    """
    data_dir = app_data_dir(context.layer)
    # The processes stay in the unit's cgroup, so limiting, freezing or stopping the unit applies to them.
    yield from ("--rm", "--quiet", "--init", "--cgroups=disabled")
    first_id, _ = container_id_range(context.layer)
    yield from id_map_options(first_id)
    # These capabilities suffice for images that start as root, prepare their files and then switch to another user.
    yield from ("--cap-drop=all", f"--cap-add={','.join(CAPABILITIES)}", "--security-opt=no-new-privileges")
    yield from (f"--volume={data_dir}:{data_dir}", f"--volume={CA_FILE}:{CA_FILE}:ro")
    # `data_dir` is mounted a second time only for the flag U, which makes podman chown it to the image's user.
    yield f"--volume={nosymfollow_mount(context.layer)}:/run/holdfast-owned:U"
    yield from volume_options(context.spec, context.layer)
    yield from (f"--env={name}" for name in environment_variables(context))
    yield from (
        shlex.quote(f"--env={name}={text}") for name, text in sorted(container_only_variables(context.layer).items())
    )
