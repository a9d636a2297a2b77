"""How a release (a deployable version of an application) is built from the application's directory."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from hashlib import sha256

# Separates the digest of a release's own files from the digest of its dependencies.
_DIGEST_SEPARATOR = "+"
# The nftables table that restricts a build while it runs.
BUILD_TABLE = "holdfast_build"

# This variable is set for the commands of a build that must use neither cached layers nor a cached base image.
REBUILD_VARIABLE = "HOLDFAST_REBUILD"
# A release that is built again gets a new beginning of its name. This much of a name is shown, and names its folder.
_SHORT_NAME_LENGTH = 12


@dataclass(frozen=True, slots=True)
class Recipe:
    """The shell commands that build a release in a clean Debian system on one of the servers.

    - ``home``: the directory that holds the releases on servers. The build runs under the same path, because
      installed programs contain their own path.
    - ``packages``: Debian packages that are installed for the build.
    - ``install``: commands that install the dependencies into a separate directory.
    - ``inputs``: the only files that ``install`` can read, as name → text. All releases with the same inputs
      share their dependencies. With ``on_server``, these files are added to the source instead.
    - ``finish``: commands that run afterwards in the release directory, and may add files to it.
    - ``environment``: the variables for the ``finish`` commands.
    - ``secrets``: the operator-set variables that ``install`` and ``finish`` may read. All other operator-set
      variables are hidden, because dependencies run commands of their own while they are installed.
    - ``on_server``: whether the commands use the server's own programs, and run as the root of the application's
      containers, who has no privileges on the server. This is for the build of a container image.
    - ``what``: the kind of project that was detected in the application's directory, for display.
    - ``runtime_packages``: Debian packages that the servers need to run the release.
    - ``obstacle``: why the release will probably not run, with the remedy; or "". It blocks only the application's
      first release.

    The name of a release is a digest that covers all fields but the last two, so renaming or adding a field would
    rename every release.
    """

    home: str
    packages: tuple[str, ...] = ()
    install: tuple[str, ...] = ()
    inputs: Mapping[str, str] = field(default_factory=dict)
    finish: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    secrets: tuple[str, ...] = ()
    on_server: bool = False
    what: str = ""
    runtime_packages: tuple[str, ...] = ()
    obstacle: str = ""

    @property
    def dependencies(self) -> str:
        """The digest of the installed dependencies; "" if there are none."""
        return _digest(self.packages, self.install, dict(self.inputs)) if self.install else ""

    def built_digests(self, release: str) -> tuple[str, ...]:
        """Return the digests of those parts of a release that are built rather than copied."""
        files_digest, dependencies_digest = split_release_name(release)
        digests = [files_digest] if self.finish else []
        if dependencies_digest:
            digests.append(dependencies_digest)
        return tuple(digests)

    def release(self, source: str) -> str:
        """Return the name of the release that this recipe builds from the directory with the digest ``source``."""
        fields = {name: value for name, value in asdict(self).items() if name not in ("runtime_packages", "obstacle")}
        return release_name(_digest(source, fields) if self.finish else source, self.dependencies)


def release_name(files_digest: str, dependencies: str) -> str:
    """Return the name of a release from the digests of its own files and of its dependencies."""
    return _DIGEST_SEPARATOR.join(filter(None, (files_digest, dependencies)))


def rebuilt_release_name(release: str, occasion: str) -> str:
    """Return the name of another build of a release. ``occasion`` is any text that no earlier build had."""
    return _digest(release, occasion)[:_SHORT_NAME_LENGTH] + release[_SHORT_NAME_LENGTH:]


def has_same_source(release: str, other_release: str) -> bool:
    """Return whether two releases are builds of the same files with the same recipe."""
    return release[_SHORT_NAME_LENGTH:] == other_release[_SHORT_NAME_LENGTH:]


def split_release_name(release: str) -> tuple[str, str]:
    """Return the digests of a release's own files and of its dependencies ("" for none)."""
    files_digest, _, dependencies_digest = release.partition(_DIGEST_SEPARATOR)
    return files_digest, dependencies_digest


def release_directories(home: str, release: str) -> tuple[str, str]:
    """Return the directories of a release and of its dependencies ("" for none) on a server."""
    files_digest, dependencies_digest = split_release_name(release)
    # The same files with other dependencies are a different release.
    name = "-".join(digest[:12] for digest in (files_digest, dependencies_digest) if digest)
    dependencies_directory = f"{home}/dependencies/{dependencies_digest[:12]}" if dependencies_digest else ""
    return f"{home}/releases/{name}", dependencies_directory


def _digest(*values: object) -> str:
    return sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()
