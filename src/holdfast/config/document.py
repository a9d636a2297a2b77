"""The models of ``cluster.yaml``: the single source of its validation, its JSON Schema and its reference page."""

import math
import re
from collections.abc import Callable
from ipaddress import IPv4Network
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, ConfigDict, Discriminator, Field, PlainValidator, Tag, WithJsonSchema

from holdfast.config.fields import DOMAIN, Address, FieldError, Section, matching, quote_input
from holdfast.config.options.mail import MailService
from holdfast.config.options.patch import PatchEntry
from holdfast.config.options.promises import Durability, SitePromises
from holdfast.config.options.ssh import parse_public_key

CLUSTER_NAME = "[a-z][a-z0-9-]{0,30}"
HOST_NAME = "[a-z]([a-z0-9-]{0,61}[a-z0-9])?"
LAYER_NAME = "[a-z]([a-z0-9-]{0,22}[a-z0-9])?"
# These names are already in /etc/hosts on every machine.
LOCAL_NAMES = {"localhost", "ip6-localhost", "ip6-loopback", "ip6-allnodes", "ip6-allrouters"}
DURATION = r"([0-9]+(\.[0-9]+)?) *(ms|s|m|h)"
YEAR_S = 366 * 86400.0
_UNIT_S = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


def parse_duration(value: Any) -> float:
    """Parse a duration into seconds: a number of seconds, or text with a unit (ms, s, m, h). Raises ValueError."""
    value_s = math.nan
    if isinstance(value, int | float) and not isinstance(value, bool):
        value_s = float(value)
    elif isinstance(value, str) and (match := re.fullmatch(DURATION, value)):
        value_s = float(match[1]) * _UNIT_S[match[3]]
    if not 0 <= value_s <= YEAR_S:
        limit = ", a year at most" if value_s > YEAR_S else ""
        raise FieldError(f"must be a duration such as 30s, 500ms or 2m{limit}")
    return value_s


def format_duration_option(value_s: float) -> str:
    """Format seconds as short text that `parse_duration` can parse: ``30s``, ``500ms``, ``4h``."""
    if math.isinf(value_s):
        return "unbounded"
    if value_s and value_s % _UNIT_S["h"] == 0:
        return f"{value_s / _UNIT_S['h']:g}h"
    return f"{value_s:g}s" if value_s >= 1 or value_s == 0 else f"{value_s * 1000:g}ms"


def parse_network(value: Any) -> IPv4Network:
    """Parse an IPv4 network of 4 to 2^24 addresses. Raises ValueError with a message for the user."""
    try:
        parsed = IPv4Network(value if isinstance(value, str) else "", strict=False)
    except ValueError:
        raise ValueError("must be an IPv4 network such as 10.0.0.0/24") from None
    if not 8 <= parsed.prefixlen <= 30:
        raise ValueError(f"must have a prefix from /8 to /30, not /{parsed.prefixlen}")
    if str(parsed) != value:
        raise ValueError(f"must be written in its standard form: {parsed}")
    return parsed


def _name_validator(pattern: str, max_length: int) -> AfterValidator:
    """Return the validator for the name of a cluster or a layer. Its error suggests a similar valid name."""

    def check(value: str) -> str:
        if re.fullmatch(pattern, value):
            return value
        suggestion = re.sub("[^a-z0-9]+", "-", value.lower())[:max_length].strip("-")
        hint = f"write {suggestion}" if re.fullmatch(pattern, suggestion) else ""
        rule = f"at most {max_length} characters (a-z, 0-9 and '-'), beginning with a letter"
        raise FieldError(f"must be {rule}, not {quote_input(value)}", hint)

    return AfterValidator(check)


def validate_host_name(value: str) -> str:
    """Validate and return a host name. Raises FieldError."""
    if value in ("layers", "promises", "drills"):
        raise FieldError("is a section of the file, not a host", "remove its indentation")
    if value in LOCAL_NAMES:
        raise FieldError("is reserved for the loopback address (127.0.0.1)", "choose another name")
    if re.fullmatch(HOST_NAME, value):
        return value
    label = value.lower().split(".")[0].replace("_", "-")
    hint = f"write {label}" if re.fullmatch(HOST_NAME, label) else ""
    raise FieldError("must be a DNS label: a-z, 0-9 and '-', beginning with a letter", hint)


def parse_durability(value: Any) -> Durability:
    """Parse a durability name, also in the form ``maximum availability``. Raises ValueError."""
    name = re.sub(r"^max(imum)?[ _-]", "", value.strip().lower()) if isinstance(value, str) else ""
    if name not in set(Durability):
        suffix = f", not {quote_input(value)}" if isinstance(value, str) else ""
        raise ValueError(f"must be one of {', '.join(Durability)}{suffix}")
    return Durability(name)


def _require_positive(reason: str) -> Callable[[float], float]:
    """Return a validator that rejects a duration of 0. ``reason`` becomes part of its error message."""

    def check(value_s: float) -> float:
        if value_s <= 0:
            raise ValueError(f"must be more than 0: {reason}")
        return value_s

    return check


def _host_form_tag(value: Any) -> str:
    """Return the tag in `HostForm` for the way a host is written: as a bare address, or as a mapping."""
    return "address" if isinstance(value, str) else "host"


_DURATION_SCHEMA = {"type": ["string", "number"], "pattern": f"^{DURATION}$", "minimum": 0}
Duration = Annotated[float, PlainValidator(parse_duration), WithJsonSchema(_DURATION_SCHEMA)]
Rto = Annotated[Duration, AfterValidator(_require_positive("every failover takes some time"))]
StopAfter = Annotated[Duration, AfterValidator(_require_positive("every drill would be stopped at once"))]
Network = Annotated[IPv4Network, PlainValidator(parse_network), WithJsonSchema({"type": "string"})]
_DURABILITIES = [*map(str, Durability), *(f"maximum {level}" for level in Durability)]
DurabilityName = Annotated[
    Durability, PlainValidator(parse_durability), WithJsonSchema({"type": "string", "enum": _DURABILITIES})
]
ClusterName = Annotated[
    str,
    _name_validator(CLUSTER_NAME, max_length=31),
    Field(json_schema_extra={"pattern": f"^{CLUSTER_NAME}$"}),
]
HostName = Annotated[
    str,
    AfterValidator(validate_host_name),
    Field(json_schema_extra={"pattern": f"^{HOST_NAME}$"}),
]
LayerName = Annotated[str, _name_validator(LAYER_NAME, max_length=24)]
Zone = Annotated[str, matching(r"[\w][\w .:/-]{0,62}", "a short name such as rack1")]
User = Annotated[str, matching("[a-z_][a-z0-9_-]{0,31}", "the name of a user")]

KeyFile = Annotated[str, matching("(~/|[^~]|$).*", "a path; ~ may only mean your own home directory")]
# The pattern is strict because host and user names become arguments of ssh, and ProxyCommand passes them to a shell.
_SSH_NAME = r"\w[\w.-]*"
Destination = Annotated[
    str,
    matching(
        f"{_SSH_NAME}|[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:]*",
        "an address, a DNS name, or a Host of ~/.ssh/config",
        "put a user and a port into `ssh.user` and `ssh.port`, or into ~/.ssh/config",
    ),
]
Jump = Annotated[str, matching(f"(({_SSH_NAME}@)?{_SSH_NAME}(:[0-9]{{1,5}})?)?", "[user@]host[:port]")]
Fingerprint = Annotated[
    str,
    matching(
        "SHA256:[A-Za-z0-9+/]{43}",
        "a fingerprint such as SHA256:…",
        "to print it, run on the server: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub",
    ),
]
TimeServer = Annotated[str, matching(DOMAIN, "a DNS name or an IPv4 address")]


class HostEntry(Section):
    """One server. You can also give just its address."""

    address: Address | None = Field(
        default=None,
        examples=["10.77.0.11"],
        description="Unique IPv4 address inside the network. Required unless `wireguard` is set. With `wireguard`, "
        "it is the address inside the tunnel, and by default is derived from the host's name.",
    )
    public: Address | None = Field(
        default=None, examples=["203.0.113.11"], description="The public IPv4 address, if it differs from `address`."
    )
    ssh: Destination | None = Field(
        default=None,
        examples=["db1.example.org"],
        description="The SSH destination: an address, a DNS name, or a `Host` of `~/.ssh/config`. By "
        "default `public`, or else `address`.",
    )
    host_key: Fingerprint | None = Field(
        default=None,
        description="Fingerprint of its Ed25519 SSH host key: `SHA256:…`. By default the first apply records it.",
    )
    zone: Zone | None = Field(
        default=None,
        description="Failure domain: hosts that fail together (rack, room, power feed). By default each host is a "
        "zone of its own.",
    )
    site: LayerName | None = Field(
        default=None, description="The host's site. By default the one that is not the standby."
    )


class SiteEntry(Section):
    """One of two sites. Each site runs every layer. A layer that names no host of a site runs on all hosts there."""

    standby: bool = Field(
        default=False,
        description="Whether this site begins as a copy of the other. Do not change this key after a site switch.",
    )
    network: Network | None = Field(
        default=None, examples=["10.78.0.0/24"], description="Network of the site's hosts. By default their /24."
    )
    vip: Address | None = Field(
        default=None,
        description="The site's floating address. The first site uses the `vip` of the edge layer.",
    )


class LayerEntry(Section):
    """One layer of the stack; the other keys are options of its engine."""

    model_config = ConfigDict(extra="allow", frozen=True)

    kind: str | None = Field(default=None, description="The kind of layer. By default the layer's name.")
    engine: str | None = Field(default=None, description="The engine that serves the layer.")
    hosts: tuple[str, ...] = Field(
        default_factory=tuple,
        min_length=1,
        description="Names of the hosts it runs on, in any order. By default all hosts.",
    )


class SitePromisesEntry(Section):
    """Recovery objectives for the loss of a site; the drill `site-lost` measures them."""

    rto: Rto = Field(
        default=SitePromises().rto_s,
        json_schema_extra={"default": "60s"},
        description="The longest outage, if you switch sites at once. DNS caches make it longer.",
    )
    rpo: Annotated[Duration, AfterValidator(_require_positive("commits do not wait for the other site"))] = Field(
        default=SitePromises().rpo_s,
        json_schema_extra={"default": "5s"},
        description="How much of the latest acknowledged data may be lost.",
    )


class PromisesEntry(Section):
    """The promises to the owner of the cluster; drills measure them."""

    rto: Rto = Field(
        default=30.0,
        json_schema_extra={"default": "30s"},
        description="Recovery time objective: the longest outage of writes after any one failure.",
    )
    rpo: Duration | None = Field(
        default=None,
        description="Recovery point objective: how much of the latest acknowledged data may be lost. By default 0s, "
        "and unbounded with `durability: performance`.",
    )
    durability: DurabilityName = Field(
        default=Durability.PROTECTION,
        json_schema_extra={"default": "protection"},
        description="What a commit waits for. `protection`: a replica, always; without one, writes stop. "
        "`availability`: a replica, as long as there is one. `performance`: the leader's disk only, so a failover "
        "may lose the last commits. If this key is not set, a database on one host waits for no replica, and one "
        "without a spare replica is refused. MariaDB treats `performance` as `availability`.",
    )
    site: SitePromisesEntry = Field(default_factory=SitePromisesEntry, description="Targets for the loss of a site.")


OperatorName = Annotated[str, matching("[a-z][a-z0-9._-]{0,39}", "a name such as ann or ann-laptop")]
PublicKey = Annotated[str, AfterValidator(parse_public_key)]


class SshEntry(Section):
    """How the servers are reached."""

    user: User = Field(
        default="root",
        description="User to log in as: root, or a user with passwordless sudo. If neither this key nor `operators` "
        "is set, a `User` in `~/.ssh/config` applies.",
    )
    port: int = Field(default=22, ge=1, le=65535, description="Port on which sshd listens; the firewall opens it.")
    jump: Jump = Field(
        default="",
        examples=["ops@bastion.example.org"],
        description="Jump host through which all servers are reached, as for `ssh -J`: `[user@]host[:port]`.",
    )
    key: KeyFile = Field(default="", description="Private key file; by default the keys of ssh-agent and `~/.ssh`.")
    operators: dict[OperatorName, PublicKey] = Field(
        default_factory=dict,
        description="Public keys that may log in as `user`, by their owner's name. `apply` removes all other keys. "
        "Without this list, Holdfast leaves the keys alone.",
    )


class DrillsEntry(Section):
    """Whether failures may be injected on purpose."""

    allowed: bool = Field(default=False, description="Allow drills on these servers. The lab needs no permission.")
    stop_after: StopAfter = Field(
        default=120.0,
        json_schema_extra={"default": "120s"},
        description="A drill removes its faults and stops if no order or database write succeeds for this long.",
    )
    pages_per_second: int = Field(
        default=10,
        ge=3,
        le=100,
        description="The load of a drill on each application. A lower rate measures outages less precisely.",
    )


HostForm = Annotated[
    Annotated[HostEntry, Tag("host")] | Annotated[Address, Tag("address")], Discriminator(_host_form_tag)
]


class Document(Section):
    """A Holdfast cluster: its servers, what runs on them, and its promises."""

    name: ClusterName = Field(examples=["shop"], description="Name of the cluster.")
    network: Network | None = Field(
        default=None,
        examples=["10.77.0.0/24"],
        description="Network of all hosts and of the floating address. By default the /24 with the most hosts.",
    )
    hosts: dict[HostName, HostForm] = Field(
        json_schema_extra={"minProperties": 1},
        description="The servers: name (a DNS label) → address, or address and zone.",
    )
    debian: Literal[13, 14] = Field(
        default=13,
        description="The release of Debian on all servers. 14 is a preview. A running cluster cannot change it.",
    )
    wireguard: bool = Field(
        default=False,
        description="All traffic between hosts goes through a WireGuard network. If a host is given as just an "
        "address, that is its public address. Set this key before the first apply.",
    )
    sites: dict[LayerName, SiteEntry] = Field(
        default_factory=dict, description="Two sites: a standby follows the site in charge and can take over."
    )
    site_number: int = Field(
        default=1,
        ge=1,
        le=40,
        description="Number of the first or only site. Needed only after the original first site "
        "is removed: `plan` then says what to write.",
    )
    standby_number: int | None = Field(
        default=None,
        ge=2,
        le=40,
        description="Number of the standby site; by default `site_number` + 1. Needed only when a removed site has "
        "left off-site backups under that number: `plan` then says what to write.",
    )
    layers: dict[LayerName, LayerEntry] = Field(
        json_schema_extra={"minProperties": 1},
        description="What runs where: name → kind, engine, hosts and the engine's options. A cluster with a database "
        "or with `files` also has the layer `backup`, unless you write `backup: false`.",
    )
    mail: MailService | None = Field(default=None, description="Your mail service, for applications and alerts.")
    promises: PromisesEntry = Field(
        default_factory=PromisesEntry, description="Recovery and durability targets, which drills measure."
    )
    ssh: SshEntry = Field(default_factory=SshEntry, description="How Holdfast connects to the servers.")
    time_servers: tuple[TimeServer, ...] = Field(
        default_factory=tuple,
        examples=[["ntp1.example.org", "ntp2.example.org"]],
        description="NTP servers that all hosts prefer to Debian's pool.",
    )
    drills: DrillsEntry = Field(default_factory=DrillsEntry, description="Settings for fault injection.")
    patch: PatchEntry = Field(default_factory=PatchEntry, description="Security updates on a schedule.")
