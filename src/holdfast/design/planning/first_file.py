"""The text of a first cluster file, with comments for whoever has never seen one."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from ipaddress import IPv4Address, IPv4Network
from string import ascii_lowercase

from holdfast.design.errors import SpecError
from holdfast.design.parse import parse
from holdfast.design.planning.answers import Answers, App, Hosting, Loss, SecondPlace
from holdfast.design.planning.proposal import Size
from holdfast.design.planning.reading import understood
from holdfast.design.planning.size import MOST_CONNECTIONS, connections, load_of
from holdfast.design.planning.software import DEFAULT_DATABASE, MYSQL, OLD_PHP
from holdfast.design.planning.units import DAY_S, slug
from holdfast.design.tunnel import is_public
from holdfast.model.errors import UsageError
from holdfast.model.spec import Durability, Spec
from holdfast.model.templates import render

# Three servers are the fewest of which one may die, five of which two may.
FEWEST, FOR_TWO = 3, 5
# What every engine can promise as it comes.
USUAL_RTO_S = 30.0
_LAB, _LAB_STANDBY = "10.77.0", "10.78.0"
LAB_VIP = f"{_LAB}.100"
TOKEN_FILE = "provider.token"  # noqa: S105 (its name)
# What a file without answers is made for.
BARE = understood({"software": "python", "uploads": "none", "hosting": "own"})
_FOLDERS = {"python": "app", "php": "site", "static": "site"}
_STAMP = "\n# `holdfast init` may rewrite this file until you edit or apply it: "


@dataclass(frozen=True, slots=True)
class Servers:
    """Name → address in the main site and in a second one, and the floating address ("" for none).

    ``public``: name → a server's other address. ``subnet``: the network of the main site, if somebody named it.
    """

    hosts: Mapping[str, str]
    vip: str = ""
    standby: Mapping[str, str] = field(default_factory=dict)
    public: Mapping[str, str] = field(default_factory=dict)
    subnet: str = ""

    @property
    def network(self) -> IPv4Network:
        """The /24 of the first host, or a larger private one that holds all: clouds give each zone a subnet."""
        if self.subnet:
            return IPv4Network(self.subnet)
        addresses = [IPv4Address(each) for each in self.hosts.values()]
        usual, *wider = (IPv4Network((addresses[0], bits), strict=False) for bits in (24, 16, 12, 8))
        return next((it for it in (usual, *wider) if it.is_private and all(each in it for each in addresses)), usual)

    @property
    def in_lab(self) -> bool:
        """Whether these are the machines that stand in when nobody names servers."""
        return self == lab_servers(len(self.hosts), len(self.standby))

    @property
    def tunnelled(self) -> bool:
        """Whether they have no private network, and so need WireGuard."""
        return all(map(is_public, self.hosts.values()))

    def suited(self, wanted: Answers) -> "Servers":
        """Return them. Raises UsageError if they contradict the answers, or visitors could not fail over."""
        hosting, several = wanted.hosting, len(self.hosts) > 1
        if wanted.servers not in (0, len(self.hosts)):
            raise UsageError(f"you named {len(self.hosts)} servers, and your answers say {wanted.servers}")
        if bool(self.standby) != (wanted.second_place is SecondPlace.STANDBY):
            raise UsageError("a second site takes both the answer second_place=standby and --standby ADDRESS")
        if several and not self.vip and (hosting is Hosting.OWN or hosting.provider):
            raise UsageError("name a floating address with --vip; or for a load balancer, add -a hosting=rented")
        if self.vip and not (hosting is Hosting.OWN or hosting.provider):
            raise UsageError("--vip needs -a hosting=own, Hetzner or DigitalOcean (docs/how-to/announce.md)")
        if several and self.tunnelled and not self.vip and hosting is not Hosting.VPS:
            raise UsageError("give the servers' private addresses; or if they have none, add -a hosting=VPS")
        return self


def lab_servers(count: int, standby: int = 0) -> Servers:
    """Return so many machines of a lab, in the main site and in a second one."""
    names = ascii_lowercase if count <= len(ascii_lowercase) else [f"s{number + 1:02}" for number in range(count)]
    second = {f"standby{number + 1}": f"{_LAB_STANDBY}.{11 + number}" for number in range(standby)}
    return Servers({names[number]: f"{_LAB}.{11 + number}" for number in range(count)}, LAB_VIP, second)


def app_folders(answers: Answers) -> dict[str, App]:
    """Return each application by the name of its folder."""
    apps = [each for each in answers.apps for _ in range(each.count)]
    names = [slug(each.name.split()[-1] if each.software.fixed else each.name) for each in apps]
    numbered = (f"{it}-{names[: at + 1].count(it)}" if names.count(it) > 1 else it for at, it in enumerate(names))
    only = apps[0].software.sample
    return dict(zip(numbered if len(apps) > 1 else [_FOLDERS.get(only, only)], apps, strict=True))


def first_file(name: str, servers: Servers, answers: Answers = BARE, sizes: Sequence[Size] = ()) -> str:
    """Return the text of a cluster file, which begins with the reasons for the ``sizes`` of its servers."""
    load, count = load_of(answers), len(servers.hosts)
    # Drills measure the layer that is called database.
    databases = {each: slug(each.name) if at else "database" for at, each in enumerate(answers.databases)}
    # The kernel's page cache holds the rest of the hot data.
    text = render(
        __package__,
        "cluster.yaml.j2",
        name=name,
        servers=servers,
        answers=answers,
        planned=answers is not BARE,
        sizes=sizes,
        apps=app_folders(answers),
        databases=databases,
        caches=sorted({cache for each in answers.apps for cache in answers.caches(each)}),
        on=_placement(servers, bool(databases)),
        backup_hosts=_backup_hosts(list(servers.hosts), bool(databases)),
        known={"default": DEFAULT_DATABASE, "mysql": MYSQL, "old_php": OLD_PHP, "token": TOKEN_FILE},
        connections=min(connections(answers), MOST_CONNECTIONS),
        logs={"days": round(answers.logs_s / DAY_S), "gb": min(load.logs_gb, 999_999)},
        standby_vip=f", vip: {_LAB_STANDBY}.100" if servers.in_lab and len(servers.standby) > 1 else "",
        rto_s=min(USUAL_RTO_S, answers.outage_s) if sizes else USUAL_RTO_S,
        # Waiting for a replica costs so little that no plan does without it.
        durability=Durability.PROTECTION if answers.loss is Loss.NEVER and count > 1 else Durability.AVAILABILITY,
    )
    return _apart(text) if answers.app_count > 1 else text


def _apart(text: str) -> str:
    """Rename layers until none collide: their ports and user numbers follow from a hash of their names."""
    try:
        spec_of(text)
    except SpecError as error:
        keys = {text.splitlines()[each.line - 1] for each in error.problems if "the same" in each.message}
        if key := max((each for each in keys if each.endswith(":")), default=""):
            renamed = f"{key[:-1]}b:\n    # The b avoids a clash of port numbers."
            return _apart(text.replace(f"\n{key}\n", f"\n{renamed}\n"))
    return text


def _placement(servers: Servers, database: bool) -> dict[str, str]:
    """Return the option `hosts` by kind of layer; "" for all hosts.

    Of more than five servers, the database gets three of its own: more copies would only give its leader more work.
    A fourth copy would let no more servers die than three do.
    """
    found: dict[str, list[str]] = {"app": [], "database": [], "files": [], "cache": []}
    for names in (list(servers.hosts), list(servers.standby)):
        apps = names[FEWEST:] if database and len(names) > FOR_TWO else names
        copies = FOR_TWO if len(names) == FOR_TWO else FEWEST
        for kind, hosts in zip(found, (apps, names[:copies], apps[:FEWEST], apps[:copies]), strict=True):
            found[kind] += hosts
    every = [*servers.hosts, *servers.standby]
    return {kind: "" if hosts == every else f"hosts: [{', '.join(hosts)}]" for kind, hosts in found.items()}


def _backup_hosts(names: list[str], database: bool) -> list[str]:
    """Return the hosts that `backup: {}` chooses: naming them beside a bucket moves no repository."""
    return sorted(names if len(names) == FOR_TWO else names[:FEWEST])[-2:] if database else sorted(names)[:2]


def spec_of(text: str) -> Spec:
    """Return the spec of a first file, whose application may not be there yet. Raises SpecError."""
    return parse(text, "cluster.yaml", lambda *_: "0" * 64)


def stamped(text: str, stamp: str = _STAMP) -> str:
    """Return a text with a last line by which `untouched` knows it."""
    return f"{text}{stamp}{sha256(text.encode()).hexdigest()[:12]}\n"


def untouched(text: str, stamp: str = _STAMP) -> bool:
    """Tell whether a text is as `stamped` left it."""
    return text == stamped(text.rpartition(stamp)[0], stamp)
