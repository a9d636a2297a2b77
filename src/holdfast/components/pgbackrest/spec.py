"""Options of the backup layer, and what can be wrong with them."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import datetime

from holdfast.model import key_files, storage
from holdfast.model.spec import Finding, Layer, Problem, Spec
from holdfast.model.storage import BackupOptions, Repository, exposed_hosts, repositories

# What the engine can number.
MOST = 8
# A mistake on Friday is noticed on Monday.
WEEKEND_DAYS = 3
_FORMS = {
    "secret_key": key_files.TOKEN,
    "ca": key_files.CERTIFICATE,
    "key": key_files.SSH_KEY,
    "known_hosts": key_files.KNOWN_HOSTS,
}


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that have a database with WAL, or a repository; none without a layer of this kind.

    The layer always has a member, even one that runs nothing: only then does the layout record its `places`.
    """
    if not layer.hosts:
        return ()
    hosts = {*logged_hosts(spec), *(each.host for each in repositories(spec, layer) if each.host)}
    return tuple(sorted(hosts)) or layer.hosts[:1]


def places(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return where backups are kept, in the cluster and elsewhere."""
    return tuple(each.place for each in repositories(spec, layer))


def served(spec: Spec, layer: Layer, host: str) -> tuple[Repository, ...]:
    """Return the repositories that a host makes backups for."""
    return storage.served(spec, layer, host, logged_hosts(spec))


def logged_hosts(spec: Spec) -> set[str]:
    """Return the hosts of all databases that have a write-ahead log."""
    return {host for layer in spec.of_kind("database") if layer.options.has_wal for host in layer.hosts}


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse hosts that are not in the file, or named twice, and more repositories than the engine can have."""
    known = {host.name for host in (*spec.hosts, *(spec.other.hosts if spec.other else ()))}
    seen: set[str] = set()
    for index, each in enumerate(BackupOptions.of(layer).to):
        path = ("layers", layer.name, "to", index)
        if sum(map(bool, (each.hosts, each.s3, each.sftp))) != 1:
            yield Problem(path, "a repository is one of hosts, s3 and sftp", "write each as an item of its own")
        for turn, host in enumerate(each.hosts):
            if host not in known:
                yield Problem((*path, "hosts", turn), f"no host {host}", f"write one of {', '.join(sorted(known))}")
            elif host in seen:
                yield Problem((*path, "hosts", turn), f"host {host} is named twice", "remove one")
            seen.add(host)
    if len(repositories(spec, layer)) > MOST:
        yield Problem(("layers", layer.name, "to"), f"there can be {MOST} repositories at most", "remove some")


def files(layer: Layer) -> Mapping[str, str]:
    """Return the files of the user that open a storage, by the path of their option."""
    return {
        f"to.{index}.{kind}.{option}": path
        for index, each in enumerate(BackupOptions.of(layer).to)
        for kind, elsewhere in (("s3", each.s3), ("sftp", each.sftp))
        if elsewhere
        for option, path in elsewhere.files.items()
    }


def examine(_spec: Spec, layer: Layer, texts: Mapping[str, str], _now: datetime) -> tuple[Finding, ...]:
    """Name files that would not open their storage."""
    return key_files.malformed(layer, texts, {option: _FORMS[option.rpartition(".")[2]] for option in texts})


def _short_lived(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Yield backups that may be gone when they are needed."""
    options, where = BackupOptions.of(layer), f"layers.{layer.name}"
    if int(options.keep[:-1]) < WEEKEND_DAYS:
        what = f"backups reach back {options.keep} only: a mistake made on Friday cannot be undone on Monday"
        yield Finding(what, f"{where}.keep", "keep them for 7d or more")
    own = {"localhost", "127.0.0.1", spec.entry.vip or "localhost"}
    own |= {name for host in spec.hosts for name in (host.name, host.address, host.public, host.ssh) if name}
    for each in options.to:
        server = each.s3.endpoint if each.s3 else each.sftp.server if each.sftp else ""
        if server.partition(":")[0] in own:
            yield Finding(
                f"{server} is in this cluster: those backups are not off-site",
                f"{where}.to",
                "name a server elsewhere",
            )
        if each.sftp and re.match("/(tmp|var/tmp|run|dev|proc|sys|etc|boot)(/|$)", each.sftp.path):
            what = f"{each.sftp.path} is a temporary or system folder: backups are not safe there"
            yield Finding(what, f"{where}.to", "give them a folder such as /srv/backups")


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Name copies that one failure takes together, or one thief; and repositories that lead an attacker to data."""
    every, where = repositories(spec, layer) if layer.hosts else (), f"layers.{layer.name}.to"
    yield from _short_lived(spec, layer)
    for name, count in Counter(each.place for each in every).items():
        if count > 1:
            what = f"{count} repositories are called {name}: one of them may lack backups without anybody noticing"
            yield Finding(what, where, "give each bucket a name of its own, and list an SFTP server once")
    for name, query in BackupOptions.of(layer).check.items():
        if not re.match(r"(?i)[\s(]*(select|with|table|values|show|--|/\*)", query):
            what = "this is not a query that reads rows, so it cannot show that a restore worked"
            yield Finding(what, f"layers.{layer.name}.check.{name}", "write one such as SELECT count(*) FROM orders")
    if exposed := ", ".join(sorted(exposed_hosts(spec).intersection(each.host for each in every))):
        what = f"root on {exposed} can take over the databases, which trust the hosts that keep their backups"
        yield Finding(what, where, "name only hosts with a database, hosts for backups alone, or off-site storage")
    if places := " and ".join(each.place for each in every if each.elsewhere):
        what = f"who takes over a server with a database can delete the backups in {places}, too"
        remedy = "have it keep versions or snapshots (docs/how-to/backups.md); holdfast backup check tries it"
        yield Finding(what, where, remedy, severity="info")
    elif hosts := [each.host for each in every]:
        zones = {spec.host(host).zone for host in hosts}
        if len(spec.hosts) == 1:
            what = f"all backups are on {hosts[0]}, the only server: they are lost with it"
            yield Finding(what, where, "add an object storage elsewhere: to: [{s3: …}]")
            return
        if len(hosts) == 1:
            what = f"all backups are on {hosts[0]}: when it is lost, only replication is left"
            yield Finding(what, hosts[0], "give the layer two hosts")
        elif len(zones) == 1:
            what = f"all backups are in zone {zones.pop()}: one failure can take them together"
            yield Finding(what, ", ".join(hosts), "name hosts of different zones under to")
        what = "all backups are on servers of this cluster: a fire, or a thief with its keys, takes them with it"
        yield Finding(what, where, "add an object storage elsewhere: to: [{s3: …}]", severity="info")
