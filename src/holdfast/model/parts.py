"""Parts: the only things the runner knows how to look at and to act on."""

import re
from dataclasses import dataclass
from enum import IntEnum

# What the names of secrets begin with that operators have set.
GIVEN = "given"
# In the vault, before the name of a layer that its import has opened. A new host or operator finds it there, too.
IMPORTED = "vault/imported/"
# What the names of public keys begin with.
PUBLIC = "public"
# The picture of the design, which is drawn where the command line runs: a value that everybody may see.
PICTURE = "picture"
# The runbook as a web page, which is made there too.
RUNBOOK = "runbook"
# What a machine was called before, and other names in its file of hosts: only itself knows them.
OWN_NAMES = "host/names"
# The public key of the folder's lab as a line of authorized_keys; empty without a lab.
LAB_KEY = "ssh/lab"
# Changes when a server is replaced or secrets are rotated; empty before. Servers then distrust keys that they shared.
GENERATION = "vault/generation"
# The name of the mark that stands for the sign @ itself.
_SIGN = "="
_REFERENCE = re.compile(rf"@@({_SIGN}|[a-z0-9][a-z0-9./_-]*)@@")


class Effect(IntEnum):
    """What a change does to what runs; a larger value interrupts more. TAKEOVER ends what is not ours."""

    NONE = 0
    RELOAD = 1
    RESTART = 2
    FAILOVER = 3
    TAKEOVER = 4

    @property
    def word(self) -> str:
        """The effect as it is printed."""
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class Package:
    """A Debian package that must be installed (any version of the release).

    ``unit`` is the unit that runs it, restarted in its turn after an update. ``masked``: services that come with it
    are kept off, for it is there to be run by a unit of ours. ``physical_only``: virtual machines and containers
    do without it.
    """

    name: str
    unit: str = ""
    masked: bool = False
    physical_only: bool = False


@dataclass(frozen=True, slots=True)
class User:
    """A system user (with a group of the same name) that must exist; ``groups`` are additional ones.

    ``number``: the one that it gets when it is made, unless somebody has it already; 0: any.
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

    ``content`` may name values that enter at the wire, written by `value`. ``unit`` is the unit that
    `effect` (reload or restart) is done to when the content changes. ``early`` files are written before
    packages are installed and before all other files. ``sensitive`` files are never shown in a diff.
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
    """The content of a `Source` (``source`` is its name) unpacked into a directory that is made once, whole.

    ``beside``: another one, whose directories are found in it, too, where it has none of that name.
    One whose files are damaged is unpacked again; if a `Link` leads to it, that restarts ``unit``.
    """

    path: str
    source: str
    digest: str
    beside: str = ""
    unit: str = ""


@dataclass(frozen=True, slots=True)
class Link:
    """A symbolic link; a change of its target does `effect` to `unit`."""

    path: str
    target: str
    unit: str = ""
    effect: Effect = Effect.NONE


@dataclass(frozen=True, slots=True)
class Unit:
    """A systemd unit: enabled and running, or kept off for good (masked).

    ``verify`` is a command that must succeed after files changed, and before a link changes or a unit restarts; if it
    fails, the files go back to what they were. ``timeout_s``: so long its restart may take. ``loads_data``: its
    start grows with the data, so only the time counts in which its processes do no work.
    """

    name: str
    running: bool = True
    verify: tuple[str, ...] = ()
    timeout_s: float = 120.0
    loads_data: bool = False


@dataclass(frozen=True, slots=True)
class Step:
    """A command that brings a state about; ``unless`` exits 0 when the state is there already.

    A step whose ``argv`` names a file of the design is planned along with a change of that file. One whose ``effect``
    interrupts waits until the member's other changes are made, and runs only if its state is not there then.

    ``ahead``: it needs nothing but Debian's packages. It comes before the member's files and units, and the image of
    a lab's machines has it done already.

    What ``argv`` prints is told. It ends with 75 (EX_TEMPFAIL) when the member gets all of its data first: the step
    is due again when it has them.
    """

    name: str
    argv: tuple[str, ...]
    unless: tuple[str, ...]
    effect: Effect = Effect.NONE
    timeout_s: float = 60.0
    ahead: bool = False


@dataclass(frozen=True, slots=True)
class Once:
    """A command that is run once for all members of a component, on one of them, before any of them changes.

    What interrupts nobody (archives, files that no unit reads) is on that host then. Its units go on, and it stays in
    use. What ``argv`` prints is told while it runs; its last word is what people are shown. It goes on when
    its operator is gone, and ends when its time is up.

    ``unless`` exits 0 on a host that knows it is done. ``mark``: makes a host know that another one has done it.
    ``reads``: paths of files that it needs although a unit reads them; their restart is owed until the member's turn.
    """

    name: str
    argv: tuple[str, ...]
    unless: tuple[str, ...]
    mark: tuple[str, ...]
    timeout_s: float = 3600.0
    reads: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Secret:
    """A generated password, known to designs by name only; ``file`` takes it from the user's own file instead.

    ``given``: an operator has set it; it comes as systemd reads a value in an ``EnvironmentFile``.
    ``kept``: why a rotation must leave a generated one as it is, and what an operator can do instead.
    ``variables``: names, each with a text as in a `File`; that takes the place of ``@@NAME@@`` in the user's file.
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
    """A certificate of one of the cluster's own CAs, usable as server and client, kept good by the host that has it.

    Gives the values ``NAME.crt`` (with the chain) and ``NAME.key``, which only that host knows; files that name them
    follow when it renews them.

    ``purpose``: what it opens, a kind of offer; "" for one that only shows who a server is. Each purpose has a CA of
    its own, the value ``pki/ca/PURPOSE.crt``; that of all others is ``pki/ca.crt``.
    ``browsers``: people see it, who need time to import a new CA.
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
        """The name of what the host signs its next certificate by."""
        return f"{self.name}/issuer"


@dataclass(frozen=True, slots=True)
class KeyPair:
    """Keys that a host makes for itself. The private ones never leave it; the value ``name`` has the public ones.

    ``make`` makes those that are missing; it may need packages and early files. ``show`` prints the public ones as
    words. Until then the value is empty. ``name`` begins with `PUBLIC`.

    ``make`` also gets the names of the hosts that an apply leaves out: those will not learn a new key.
    """

    name: str
    make: tuple[str, ...]
    show: tuple[str, ...]


Part = Package | User | Directory | File | Archive | Link | Unit | Step | Once | Secret | Certificate | KeyPair


def systemd_unit(name: str, text: str) -> File:
    """Return the file of a unit that is restarted when the file changes."""
    return File(f"/etc/systemd/system/{name}", text, unit=name, effect=Effect.RESTART)


def running_unit(name: str, text: str) -> tuple[File, Unit]:
    """Return a unit of ours that runs, with its `systemd_unit`."""
    return systemd_unit(name, text), Unit(name)


def systemd_drop_in(unit: str, text: str) -> File:
    """Return our settings for the unit of a package, which is restarted when they change."""
    return File(f"/etc/systemd/system/{unit}.d/holdfast.conf", text, unit=unit, effect=Effect.RESTART)


def given(layer: str, variable: str) -> Secret:
    """Return the secret that holds the value which an operator has set for a variable of a layer."""
    return Secret(f"{GIVEN}/{layer}/{variable.lower()}", given=True)


def value(name: str) -> str:
    """Return the mark that stands for a secret or certificate in a part until the wire puts its value in."""
    return f"@@{name}@@"


def literal(text: str) -> str:
    """Return a text of the user as it must stand in a `File`: no part of it is ever taken for a mark."""
    return text.replace("@", value(_SIGN))


def values_in(text: str) -> frozenset[str]:
    """Return the names of all values that a text refers to."""
    return frozenset(_REFERENCE.findall(text)) - {_SIGN}


def put_values(text: str, values: dict[str, str]) -> str:
    """Replace every mark by its value. Raises KeyError naming a value that is not known."""
    known = {**values, _SIGN: "@"}
    return _REFERENCE.sub(lambda found: known[found.group(1)], text)


def put_variables(text: str, secret: Secret, values: dict[str, str]) -> str:
    """Return the text of a user's file with the variables of its secret filled in; all else stays."""
    known = {value(name): own for name, own in secret.variables}
    return re.sub(r"@@\w+@@", lambda it: put_values(known[it[0]], values) if it[0] in known else it[0], text)


def readable(text: str) -> str:
    """Return the content of a `File` for people: what the user wrote as it was written, values as marks."""
    return text.replace(value(_SIGN), "@")


def key_of(part: Part) -> str:
    """Return what identifies a part on its host: ``file:/etc/hosts``, ``unit:nginx.service``."""
    return f"{type(part).__name__.lower()}:{getattr(part, 'path', None) or getattr(part, 'name', '')}"
