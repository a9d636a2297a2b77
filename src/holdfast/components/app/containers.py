"""Applications in containers: podman runs them on the network of their host, in the place of a program.

A release is the image itself, as a directory in the layout of the Open Container Initiative. Podman takes it from
there at each start and keeps what it unpacked: losing that costs seconds.
"""

import shlex
from collections.abc import Callable, Iterator

from holdfast.components.app.environment import AUTHORITY, inside_only, variables
from holdfast.components.app.spec import IDS, PINNED, REGISTRY_PASSWORD, AppOptions, called, home, ids_of, state
from holdfast.model.component import Context
from holdfast.model.parts import File
from holdfast.model.programs import LIBRARY
from holdfast.model.quoting import sh
from holdfast.model.recipe import MEANWHILE, Recipe
from holdfast.model.spec import Layer
from holdfast.model.templates import program, render

PACKAGES = ("catatonit", "podman")
PODMAN = "/usr/bin/podman --events-backend=none"
IMAGE_CHECK = "holdfast-image-check.service"
# How an image in a file is told from a file that says how one is built.
ARCHIVES = (".tar", ".tar.gz", ".tgz")
CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID")
_NAME = "holdfast/built"
# On an ID-mapped mount, root has no number, and COPY of a folder fails with EOVERFLOW.
_NO_IDMAP = "_CONTAINERS_OVERLAY_DISABLE_IDMAP=yes"
# Once for each boot, by the first container or build.
_CHECKED = "/run/holdfast-images-checked"
_CHECK = f"test -e {_CHECKED} || {{ {PODMAN} system check --repair --force; touch {_CHECKED}; }}"
_LOADED = "sed -n 's/^Loaded image[^:]*: //p'"


def container_recipe(layer: Layer, read: Callable[[str], str]) -> Recipe:
    """Return how the image of an application is got. Raises ValueError when its directory lacks the file for that."""
    options = AppOptions.of(layer)
    if options.source and not options.image.endswith(ARCHIVES) and not read(options.image):
        raise ValueError(f"it has no {options.image}")
    # Layers stay as they are: those that a server has already need not be sent again.
    save = f"podman save --quiet --uncompressed --format=oci-dir --output=. {_NAME}"
    finish = (_CHECK, *_login(options), _get(layer), "find . -mindepth 1 -delete", save)
    what, secrets = options.image if options.source else "an image", (REGISTRY_PASSWORD,) if options.registry else ()
    # Podman would keep the password for whoever is root later.
    login = {"REGISTRY_AUTH_FILE": f"{MEANWHILE}/registry.json"} if options.registry else {}
    return Recipe(home(layer), PACKAGES, finish=finish, environment=login, secrets=secrets, on_server=True, what=what)


def _login(options: AppOptions) -> Iterator[str]:
    """Yield the command that logs in at a registry, if somebody shall."""
    user, _, registry = options.registry.partition("@")
    if user:
        yield f'echo "${REGISTRY_PASSWORD}" | podman login --username={sh(user)} --password-stdin {registry}'


def _get(layer: Layer) -> str:
    """Return the command that gets an image and gives it our name."""
    options = AppOptions.of(layer)
    image = sh(options.image)
    if not options.source:
        return f"podman pull --quiet {image} && podman tag {image} {_NAME}"
    if options.image.endswith(ARCHIVES):
        return f'podman tag "$(podman load --quiet --input={image} | {_LOADED} | head -n 1)" {_NAME}'
    # Its RUN lines get the users of the application's containers: root may connect to everything on this host.
    users = " ".join(f"--userns-{kind}-map=0:{ids_of(layer)[0]}:{IDS}" for kind in ("uid", "gid"))
    # Without a registry the last known base is good enough.
    return f"{_NO_IDMAP} podman build --network=host {users} --pull=newer --tag={_NAME} --file={image} ."


def image_check() -> File:
    """Return the unit that all containers of a host wait for after a boot."""
    return File(f"/etc/systemd/system/{IMAGE_CHECK}", render(__package__, "image-check.service.j2", check=_CHECK))


def volume_checker(layer: Layer) -> File:
    """Return the program that refuses an image whose volumes would lose data."""
    return File(f"{LIBRARY}/{called(layer)}-volumes", program(__package__, "volumes"), mode=0o755)


def volume_check(layer: Layer) -> tuple[str, ...]:
    """Return the command that runs `volume_checker`. The caller appends the directory of the image."""
    return (volume_checker(layer).path, called(layer), *AppOptions.of(layer).discard_volumes)


def container_command(context: Context, name: str, command: str) -> str:
    """Return the command line that runs a program of the image under a name; "" is the image's own command."""
    directory = f"{home(context.layer)}/current"
    words = (f"--name={name}", "--replace", "--log-driver=passthrough", f"oci:{directory}", *shlex.split(command))
    return " ".join((PODMAN, "run", *container_options(context), *map(sh, words)))


def linkless(layer: Layer) -> str:
    """Return where an application's own folder is mounted with ``nosymfollow``."""
    return f"{PINNED}/{called(layer)}/volume"


def as_volume_owner(layer: Layer, argv: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command that runs a program of the host with the user and the ID map of a container.

    That user is the owner of the application's folder. The command fails while that is still the host's root.
    """
    first, _ = ids_of(layer)
    script = f"""cd "$0" || exit
uid=$(($(stat --format=%u .) - {first})) gid=$(($(stat --format=%g .) - {first}))
[ "$uid" -ge 0 ] || {{ echo "the application has not started on this host yet" >&2; exit 1; }}
exec setpriv --clear-groups --no-new-privs unshare --map-users=0:{first}:{IDS} --map-groups=0:{first}:{IDS} \\
    --setuid="$uid" --setgid="$gid" env STATE_DIRECTORY="$0" "$@"
"""
    return ("sh", "-c", script, state(layer), *argv)


def container_options(context: Context) -> Iterator[str]:
    """Yield how every container of an application is run. The unit has the values of its environment."""
    own = state(context.layer)
    # Its processes stay in the unit: what limits, freezes or ends that does so to them.
    yield from ("--rm", "--quiet", "--init", "--network=host", "--cgroups=disabled")
    first, _ = ids_of(context.layer)
    yield from (f"--{kind}=0:{first}:{IDS}" for kind in ("uidmap", "gidmap"))
    # Enough for images that begin as root, prepare their files and go on as somebody else.
    yield from ("--cap-drop=all", f"--cap-add={','.join(CAPABILITIES)}", "--security-opt=no-new-privileges")
    yield from (f"--volume={own}:{own}", f"--volume={AUTHORITY}:{AUTHORITY}:ro")
    # The same folder once more, only to have it given to the image's user.
    yield f"--volume={linkless(context.layer)}:/run/holdfast-owned:U"
    yield from (f"--env={name}" for name in variables(context))
    yield from (sh(f"--env={name}={text}") for name, text in sorted(inside_only(context.layer).items()))
