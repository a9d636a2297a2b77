"""Parts: the only things that the runner can inspect and change on a server."""

import re
from dataclasses import dataclass
from enum import IntEnum

# The name prefix of secrets that operators have set.
GIVEN = "given"
# The vault key prefix for layers that an import has opened. Being in the vault, it reaches new hosts and operators.
IMPORTED = "vault/imported/"
# The name prefix of public keys.
PUBLIC = "public"
# The diagram of the design, rendered on the operator's computer. This value is not secret.
PICTURE = "picture"
# The runbook as a web page, also rendered on the operator's computer.
RUNBOOK = "runbook"
# A machine's former name and the other names in its hosts file. Only the machine itself has this value.
OWN_NAMES = "host/names"
# The public key of this folder's lab, as a line of authorized_keys; empty without a lab.
LAB_KEY = "ssh/lab"
# Changes when a server is replaced or secrets are rotated; empty before. Servers then distrust keys that they shared.
GENERATION = "vault/generation"
# The name of the mark for a literal @.
_AT_SIGN = "="
_REFERENCE = re.compile(rf"@@({_AT_SIGN}|[a-z0-9][a-z0-9./_-]*)@@")


class Effect(IntEnum):
    """A change's effect on running services; a larger value interrupts more. TAKEOVER stops a foreign service."""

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
    """A Debian package that must be installed (any version of the release).

    ``unit``: the unit that runs it, which is restarted in its turn after an update. ``masked``: the package's own
    services are masked, because one of Holdfast's units runs the program. ``physical_only``: it is not installed in
    virtual machines and containers.
    """

    name: str
    unit: str = ""
    masked: bool = False
    physical_only: bool = False


@dataclass(frozen=True, slots=True)
class User:
    """A system user (with a group of the same name) that must exist; ``groups`` are additional ones.

    ``number``: the UID to create it with, unless that is taken; 0 for any.
    """

    name: str
    home: str = "/nonexistent"
    groups: tuple[str, ...] = ()
    number: int = 0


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

    ``content`` may contain marks (see `value`), which are filled in when the file is sent. When the content changes,
    ``effect`` (reload or restart) is applied to ``unit``. ``early`` files are written before packages are installed
    and before all other files. ``sensitive`` files are never shown in a diff.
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

    ``beside``: another archive, whose directories are linked into this one unless the name already exists.
    An archive with damaged files is unpacked again; if a `Link` points to it, that restarts ``unit``.
    """

    path: str
    source: str
    digest: str
    beside: str = ""
    unit: str = ""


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

    ``verify`` is a command that must succeed after files change, and before a link changes or a unit restarts; if it
    fails, the files are rolled back. ``timeout_s``: the limit for a restart. ``loads_data``: the start time grows
    with the data, so the limit counts only the time in which the unit's processes are idle.
    """

    name: str
    running: bool = True
    verify: tuple[str, ...] = ()
    timeout_s: float = 120.0
    loads_data: bool = False


@dataclass(frozen=True, slots=True)
class Step:
    """A command that establishes a state; ``unless`` exits 0 if the state already exists.

    If ``argv`` names a file of the design, a change of that file also plans the step. A step with an interrupting
    ``effect`` runs after the member's other changes, and only if it is still needed then.

    ``ahead``: the step needs only Debian's packages. It runs before the member's files and units, and is already
    applied in the image of a lab's machines.

    The output of ``argv`` is shown to the operator. Exit code 75 (EX_TEMPFAIL) means that the member must receive all
    of its data first; the step is due again after that.
    """

    name: str
    argv: tuple[str, ...]
    unless: tuple[str, ...]
    effect: Effect = Effect.NONE
    timeout_s: float = 60.0
    ahead: bool = False


@dataclass(frozen=True, slots=True)
class Once:
    """A command that runs once for all members of a component, on one of them, before any of them changes.

    Non-interrupting parts (archives, files that no unit reads) are already on that host. Its units keep running, and
    it stays in use. The output of ``argv`` is forwarded while it runs; its last message is shown as the result. The
    command continues if the operator disconnects, and is ended after ``timeout_s``.

    ``unless`` exits 0 on a host where the run is recorded. ``mark`` records on a host that another host has run it.
    ``reads``: paths of files that it needs although a unit reads them; that restart waits for the member's turn.
    """

    name: str
    argv: tuple[str, ...]
    unless: tuple[str, ...]
    mark: tuple[str, ...]
    timeout_s: float = 3600.0
    reads: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Secret:
    """A generated password, which a design refers to by name only. With ``file``, it comes from that user file.

    ``given``: an operator has set the value; it is quoted for systemd's ``EnvironmentFile``.
    ``kept``: the reason why a rotation must skip this generated secret, and what an operator can do instead.
    ``variables``: pairs of a name and a text as in a `File`; the text replaces ``@@NAME@@`` in the user's file.
    """

    name: str
    length: int = 32
    file: str = ""
    given: bool = False
    kept: str = ""
    variables: tuple[tuple[str, str], ...] = ()

    @property
    def rotates(self) -> bool:
        """Whether a rotation replaces it."""
        return not (self.file or self.given or self.kept)


@dataclass(frozen=True, slots=True)
class Certificate:
    """A server and client certificate from one of the cluster's CAs, renewed by the host that holds it.

    Provides the values ``NAME.crt`` (with the chain) and ``NAME.key``, which exist only on that host. Files that
    refer to them are updated on renewal.

    ``purpose``: the kind of offer that it grants access to; "" if it only identifies a server. Each purpose has its
    own CA, the value ``pki/ca/PURPOSE.crt``; the CA of all other certificates is ``pki/ca.crt``.
    ``browsers``: it is shown to browsers, whose users need time to import a new CA.
    """

    name: str
    common_name: str
    dns: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    purpose: str = ""
    browsers: bool = False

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
    """Keys that a host generates. The private keys never leave it; the value ``name`` holds the public keys.

    ``make`` generates missing keys; it may need packages and early files. ``show`` prints the public keys, separated
    by whitespace. The value is empty until the keys exist. ``name`` begins with `PUBLIC`.

    ``make`` also receives the names of the hosts that an apply leaves out, because they will not get a new key.
    """

    name: str
    make: tuple[str, ...]
    show: tuple[str, ...]


Part = Package | User | Directory | File | Archive | Link | Unit | Step | Once | Secret | Certificate | KeyPair


def systemd_unit(name: str, text: str) -> File:
    """Return the file of a unit that is restarted when the file changes."""
    return File(f"/etc/systemd/system/{name}", text, unit=name, effect=Effect.RESTART)


def running_unit(name: str, text: str) -> tuple[File, Unit]:
    """Return the `systemd_unit` file and the running `Unit` for one of Holdfast's own units."""
    return systemd_unit(name, text), Unit(name)


def systemd_drop_in(unit: str, text: str) -> File:
    """Return a drop-in file for a package's unit, which is restarted when the file changes."""
    return File(f"/etc/systemd/system/{unit}.d/holdfast.conf", text, unit=unit, effect=Effect.RESTART)


def given(layer: str, variable: str) -> Secret:
    """Return the secret for an operator-set variable of a layer."""
    return Secret(f"{GIVEN}/{layer}/{variable.lower()}", given=True)


def value(name: str) -> str:
    """Return the mark for a secret or certificate. It is replaced by the value when the part is sent to a server."""
    return f"@@{name}@@"


def literal(text: str) -> str:
    """Escape user text for a `File`, so that no part of it is taken for a mark."""
    return text.replace("@", value(_AT_SIGN))


def values_in(text: str) -> frozenset[str]:
    """Return the names of all values that a text refers to."""
    return frozenset(_REFERENCE.findall(text)) - {_AT_SIGN}


def fill_values(text: str, values: dict[str, str]) -> str:
    """Replace every mark by its value. Raises KeyError naming a value that is not known."""
    replacements = {**values, _AT_SIGN: "@"}
    return _REFERENCE.sub(lambda match: replacements[match.group(1)], text)


def fill_variables(text: str, secret: Secret, values: dict[str, str]) -> str:
    """Fill the variables of ``secret`` into the text of a user's file, leaving everything else unchanged."""
    texts_by_mark = {value(name): variable_text for name, variable_text in secret.variables}
    return re.sub(
        r"@@\w+@@",
        lambda match: fill_values(texts_by_mark[match[0]], values) if match[0] in texts_by_mark else match[0],
        text,
    )


def unescape_content(text: str) -> str:
    """Return the content of a `File` for display: user text is unescaped, and values stay marks."""
    return text.replace(value(_AT_SIGN), "@")


def key_of(part: Part) -> str:
    """Return the key that identifies a part on its host: ``file:/etc/hosts``, ``unit:nginx.service``."""
    return f"{type(part).__name__.lower()}:{getattr(part, 'path', None) or getattr(part, 'name', '')}"
