"""Parts: the only things that the runner can inspect and change on a server.

A file's content refers to a secret or certificate by a *mark*, ``@@NAME@@``. The mark is replaced by the *value* of
that name when the file is sent to its server.
"""

import re
from dataclasses import dataclass
from enum import IntEnum

# The name prefix of secrets that operators have set.
OPERATOR_SECRET_PREFIX = "given"  # noqa: S105 (part of a name)
# The prefix of the vault keys that record which imported applications are open to visitors. The vault holds them
# so that new hosts and other operators get them too.
IMPORTED_PREFIX = "vault/imported/"
# The name prefix of public keys.
PUBLIC_KEY_PREFIX = "public"

# The following names can be used in marks without a part, such as a `Secret`, that declares them.
# The diagram of the design, rendered on the operator's computer. This value is not secret.
PICTURE = "picture"
# The runbook as a web page, also rendered on the operator's computer.
RUNBOOK = "runbook"
# A machine's former name and the other names in its hosts file. Only the machine itself has this value.
OWN_NAMES = "host/names"
# The public SSH key of the cluster's lab, as a line of authorized_keys; empty without a lab.
LAB_KEY = "ssh/lab"
# A value that is empty at first, and changes whenever a server is replaced or secrets are rotated. After a change,
# the servers no longer trust the keys that they have exchanged among themselves.
GENERATION = "vault/generation"
# The mark with this name, @@=@@, stands for a literal @.
_AT_SIGN_NAME = "="
_MARK = re.compile(rf"@@({_AT_SIGN_NAME}|[a-z0-9][a-z0-9./_-]*)@@")


class Effect(IntEnum):
    """A change's effect on running services; a larger value interrupts more.

    TAKEOVER stops a service that Holdfast did not set up.
    """

    NONE = 0
    RELOAD = 1
    RESTART = 2
    FAILOVER = 3
    TAKEOVER = 4

    @property
    def label(self) -> str:
        """The effect as it is printed."""
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class Package:
    """A Debian package that must be installed, in any version that the server's Debian release offers.

    - ``unit``: the unit that runs the package's program. It is restarted after a package update, host by host.
    - ``masked``: whether the package's own services are masked, because one of Holdfast's units runs the program.
    - ``physical_only``: whether the package is left out in virtual machines and containers.
    """

    name: str
    unit: str = ""
    masked: bool = False
    physical_only: bool = False


@dataclass(frozen=True, slots=True)
class User:
    """A system user (with a group of the same name) that must exist; ``groups`` are additional ones.

    ``uid`` is the preferred UID. If it is 0 or already taken, the user gets any free UID.
    """

    name: str
    home: str = "/nonexistent"
    groups: tuple[str, ...] = ()
    uid: int = 0


@dataclass(frozen=True, slots=True)
class Directory:
    """A directory that must exist with this owner and mode."""

    path: str
    owner: str = "root"
    group: str = "root"
    mode: int = 0o755


@dataclass(frozen=True, slots=True)
class File:
    """A file with exactly this content.

    - ``content``: may contain marks (see `value_mark`), which are filled in when the file is sent.
    - ``unit`` and ``effect``: when the content changes, the effect (reload or restart) is applied to the unit. That
      is skipped if only comments change (see `host/comments.py`).
    - ``early``: whether the file is written before packages are installed, and before all other files.
    - ``sensitive``: whether diffs must hide the content.
    """

    path: str
    content: str
    owner: str = "root"
    group: str = "root"
    mode: int = 0o644
    unit: str = ""
    effect: Effect = Effect.NONE
    early: bool = False
    sensitive: bool = False

    @classmethod
    def private(cls, path: str, content: str, user: str, unit: str = "", effect: Effect = Effect.NONE) -> "File":
        """Return a file that only one user can read, and that no diff shows."""
        return cls(path, content, user, user, 0o600, unit, effect, sensitive=True)


@dataclass(frozen=True, slots=True)
class Archive:
    """The content of the `Source` named ``source``, unpacked once and atomically into a directory.

    - ``beside``: the path of another archive, such as the dependencies of a release. For each directory in that
      archive, a symlink is created in ``path``, unless ``path`` already has an entry of that name.
    - ``unit``: the unit to restart if the archive is unpacked again while a `Link` points to it. An archive is
      unpacked again when its files are damaged.
    """

    path: str
    source: str
    digest: str
    beside: str = ""
    unit: str = ""


@dataclass(frozen=True, slots=True)
class Program:
    """Holdfast's program for servers (`contract/programs.py`). The symlink ``path`` points to the version ``digest``.

    It is installed before all files. Replacing it with another version interrupts no service.
    """

    path: str
    digest: str


@dataclass(frozen=True, slots=True)
class Link:
    """A symbolic link. When its target changes, ``effect`` is applied to ``unit``."""

    path: str
    target: str
    unit: str = ""
    effect: Effect = Effect.NONE


@dataclass(frozen=True, slots=True)
class Unit:
    """A systemd unit: either enabled and running, or masked.

    - ``verify``: a command that must succeed after files change, and before a link changes or a unit restarts. If
      it fails, the files are rolled back.
    - ``timeout_s``: the time limit for a restart.
    - ``loads_data``: whether the start takes longer with more data. If so, only the time in which the unit's
      processes are idle counts towards ``timeout_s``.
    """

    name: str
    running: bool = True
    verify: tuple[str, ...] = ()
    timeout_s: float = 120.0
    loads_data: bool = False


@dataclass(frozen=True, slots=True)
class Step:
    """A command that establishes a state; ``unless`` exits 0 if the state already exists.

    If ``argv`` names a file of the design, a change of that file also puts the step into the plan. A step with an
    interrupting ``effect`` runs after the member's other changes, and only if it is still needed then.

    A step with ``needs_only_packages`` runs before the member's files are written and its units are started. In a
    lab, such a step has already been run in the image from which the machines are made.

    The output of ``argv`` is shown to the operator. Exit code 75 (EX_TEMPFAIL) means that the member must receive all
    of its data first; the step is run again after that.
    """

    name: str
    argv: tuple[str, ...]
    unless: tuple[str, ...]
    effect: Effect = Effect.NONE
    timeout_s: float = 60.0
    needs_only_packages: bool = False


@dataclass(frozen=True, slots=True)
class Once:
    """A command that runs once for all members of a component, on one of them, before any of them changes.

    When the command starts, its host already has the parts that need no restart: archives, and files that no unit
    reads. The host's units keep running, and the host stays in use. The output of ``argv`` is forwarded to the
    operator while it runs, and its last message is shown as the result. The command continues if the operator
    disconnects, and is ended after ``timeout_s``.

    - ``unless``: a command that exits with 0 if the host has a record that ``argv`` has already run on some host.
    - ``mark``: a command that creates such a record on a host that has not run ``argv`` itself. Without it, one
      host's record says nothing about another: each runs ``argv`` in turn, which must itself skip what is done.
    - ``required_files``: the paths of files that must be written before ``argv`` runs, although a unit reads them.
      That unit is restarted only later, together with the other changes of its member.
    - ``package``: the Debian package after whose update ``argv`` must run too, if any.
    - ``pending_file``: the file that patching creates from before that update until ``argv`` has succeeded. The
      member's units must not start while it exists.
    """

    name: str
    argv: tuple[str, ...]
    unless: tuple[str, ...]
    mark: tuple[str, ...]
    timeout_s: float = 3600.0
    required_files: tuple[str, ...] = ()
    package: str = ""
    pending_file: str = ""


@dataclass(frozen=True, slots=True)
class Secret:
    """A password or key, which a design refers to by name only. By default Holdfast generates it.

    - ``file``: the user's file from which the value is read instead.
    - ``set_by_operator``: whether an operator has set the value. Such a value is escaped for systemd, so its mark
      must be inside a `systemd_value`.
    - ``no_rotation_reason``: why a rotation must skip this generated secret, and what an operator can do instead.
    - ``variables``: (NAME, text) pairs. Each text, which may contain marks, replaces ``@@NAME@@`` in ``file``.
    """

    name: str
    length: int = 32
    file: str = ""
    set_by_operator: bool = False
    no_rotation_reason: str = ""
    variables: tuple[tuple[str, str], ...] = ()

    @property
    def rotates(self) -> bool:
        """Whether a rotation replaces it."""
        return not (self.file or self.set_by_operator or self.no_rotation_reason)


@dataclass(frozen=True, slots=True)
class Certificate:
    """A server and client certificate from one of the cluster's CAs, renewed by the host that holds it.

    Provides the values ``NAME.crt`` (with the chain) and ``NAME.key``, which exist only on that host. Files that
    refer to them are updated on renewal.

    - ``purpose``: the kind of service that it grants access to; "" if it only identifies a server. Each purpose has
      its own CA, the value ``pki/ca/PURPOSE.crt``. Without a purpose, the CA is ``pki/ca.crt``.
    - ``for_browsers``: whether it is presented to browsers. Their users need time to import a new CA.
    """

    name: str
    common_name: str
    dns: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    purpose: str = ""
    for_browsers: bool = False

    @property
    def authority(self) -> str:
        """The name of the CA that signs it."""
        return f"pki/ca/{self.purpose}" if self.purpose else "pki/ca"

    @property
    def issuer(self) -> str:
        """The name of the intermediate CA with which the host renews the certificate."""
        return f"{self.name}/issuer"


@dataclass(frozen=True, slots=True)
class KeyPair:
    """Keys that a host generates. The private keys never leave the host.

    - ``name``: the name of the value that holds the public keys. It begins with `PUBLIC_KEY_PREFIX`. The value is
      empty until the keys exist.
    - ``generate_argv``: generates missing keys; it may need packages and early files. An apply appends the names of
      the hosts that it skips, because those hosts would not learn of a new key.
    - ``show_argv``: prints the public keys, separated by whitespace.
    """

    name: str
    generate_argv: tuple[str, ...]
    show_argv: tuple[str, ...]


Part = (
    Package | User | Directory | File | Archive | Program | Link | Unit | Step | Once | Secret | Certificate | KeyPair
)


def systemd_unit(name: str, text: str) -> File:
    """Return the file of a unit that is restarted when the file changes."""
    return File(f"/etc/systemd/system/{name}", text, unit=name, effect=Effect.RESTART)


def running_unit(name: str, text: str) -> tuple[File, Unit]:
    """Return the `systemd_unit` file and the running `Unit` for one of Holdfast's own units."""
    return systemd_unit(name, text), Unit(name)


def systemd_drop_in(unit: str, text: str) -> File:
    """Return a drop-in file for a package's unit, which is restarted when the file changes."""
    return File(f"/etc/systemd/system/{unit}.d/holdfast.conf", text, unit=unit, effect=Effect.RESTART)


def operator_secret(layer: str, variable: str) -> Secret:
    """Return the secret for an operator-set variable of a layer."""
    # A mark has no capital letters, so those of the variable become small, and its small letters get a hyphen.
    key = re.sub("[a-z]", r"-\g<0>", variable).lower()
    return Secret(f"{OPERATOR_SECRET_PREFIX}/{layer}/{key}", set_by_operator=True)


def variable_of_key(key: str) -> str:
    """Return the variable for the last part of the name of an `operator_secret`."""
    return re.sub("-(.)", lambda match: match[1].lower(), key.upper())


def value_mark(name: str) -> str:
    """Return the mark for a secret or certificate. It is replaced by the value when the part is sent to a server."""
    return f"@@{name}@@"


def escape_marks(text: str) -> str:
    """Escape user text for a `File`, so that no part of it is taken for a mark."""
    return text.replace("@", value_mark(_AT_SIGN_NAME))


def values_in(text: str) -> frozenset[str]:
    """Return the names of all values that a text refers to."""
    return frozenset(_MARK.findall(text)) - {_AT_SIGN_NAME}


def fill_values(text: str, values: dict[str, str]) -> str:
    """Replace every mark by its value. Raises KeyError naming a value that is not known."""
    replacements = {**values, _AT_SIGN_NAME: "@"}
    return _MARK.sub(lambda match: replacements[match.group(1)], text)


def fill_variables(text: str, secret: Secret, values: dict[str, str]) -> str:
    """Fill the variables of ``secret`` into the text of a user's file, leaving everything else unchanged."""
    texts_by_mark = {value_mark(name): variable_text for name, variable_text in secret.variables}
    return re.sub(
        r"@@\w+@@",
        lambda match: fill_values(texts_by_mark[match[0]], values) if match[0] in texts_by_mark else match[0],
        text,
    )


def unescape_content(text: str) -> str:
    """Return the content of a `File` for display. This undoes `escape_marks`, and leaves all other marks unfilled."""
    return text.replace(value_mark(_AT_SIGN_NAME), "@")


def key_of(part: Part) -> str:
    """Return the key that identifies a part on its host: ``file:/etc/hosts``, ``unit:nginx.service``."""
    return f"{type(part).__name__.lower()}:{getattr(part, 'path', None) or getattr(part, 'name', '')}"
