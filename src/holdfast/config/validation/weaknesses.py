"""Weaknesses that are not specific to an engine: addresses, logins, promises, and any layer's secrets or packages."""

import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network

from holdfast.common.debian import STABLE, Debian
from holdfast.common.finding import Finding, Severity
from holdfast.common.grouping import group_by_key
from holdfast.config.options.mail import find_blocked_port
from holdfast.config.options.ssh import NEW_KEY_REMEDY, find_key_weakness
from holdfast.config.spec import Layer, Spec
from holdfast.config.validation.plain_secrets import has_secret, is_secret
from holdfast.core.contract.component import Component

# How long a site switch takes, from the command to the first accepted write; see docs/measured.md.
SWITCH_S = 10.0
# A layer that asks for more memory than this probably has a wrong unit, because few servers have that much.
_MAX_PLAUSIBLE_MEMORY_GB = 256
_LONGEST_USUAL_FAILOVER_S = 30
_LOCALHOST = re.compile(r"localhost|127\.[\d.]+")
# Each entry has a pattern for package names, the harm that those packages do, and the remedy.
_HARMFUL_PACKAGES = (
    (
        r"docker(\.io|-ce|-compose)?|containerd(\.io)?|lxd|incus",
        "is of no use to an application, and its daemon would change the firewall",
        "remove it; to run a container, give the application an `image`",
    ),
    ("ufw|firewalld|shorewall|(iptables|netfilter)-persistent", "competes with the cluster's firewall", "remove it"),
    ("network-manager|connman|resolvconf|dnsmasq", "may take over the server's network settings", "remove it"),
    (
        "ntp|ntpsec|openntpd|systemd-timesyncd",
        "conflicts with the cluster's time service",
        "use `time_servers` instead",
    ),
    (
        "postfix|sendmail(-bin)?|nullmailer|ssmtp|msmtp-mta",
        "conflicts with the cluster's mail relay",
        "name your mail service under `mail` instead",
    ),
    ("certbot|python3-certbot.*", "cannot give the edge its certificate", "set `acme` in the edge layer instead"),
    (
        "rabbitmq-server|mongodb.*-server|mosquitto|supervisor",
        "will not run: the services of an application's packages are disabled",
        "run it under `workers`, or outside the cluster",
    ),
    (
        "unattended-upgrades",
        "is not cluster-aware, and could restart a service on all hosts at once",
        "use `patch.every` instead",
    ),
    ("sysvinit-core|runit-init|linux-image-.*|grub-(pc|efi.*)", "changes how the server boots", "remove it"),
    ("telnetd|rsh-server|vsftpd|proftpd.*", "is a login service that the firewall blocks", "remove it"),
)
# The versions of PHP, Python and Java in each release of Debian.
_LANGUAGE_VERSIONS = {Debian.TRIXIE: ("8.4", "3.13", "21"), Debian.FORKY: ("8.4", "3.14", "25")}


def general_weaknesses(spec: Spec, components: Mapping[str, Component]) -> Iterator[Finding]:
    """Yield the general weaknesses of a valid spec, for all its sites."""
    if spec.debian.is_preview:
        message = f"Debian {spec.debian} is a preview: it is not released, and gets no timely security updates"
        yield Finding(message, "debian", f"use Debian {STABLE} for production")
    for site in spec.by_site:
        yield from _check_floating_address(site)
    yield from _check_logins(spec)
    yield from _check_zones(spec)
    yield from _check_external_services(spec)
    yield from _check_implausible_numbers(spec)
    for layer in spec.layers.values():
        yield from _check_engine_files(layer, components)
        for path, text in _walk_strings(layer.options.model_dump(exclude_defaults=True)):
            location = ".".join(("layers", layer.name_in_file, *path))
            yield from _check_secret(layer, path, text, location)
            if path[-1] in ("package", "packages", "build_packages"):
                yield from _check_package(text, location, spec.debian, components)


def unknown_time_zones(spec: Spec, known_zones: Collection[str]) -> Iterator[Finding]:
    """Yield a finding for each unknown time zone in the layers' options, such as Europe/Munich.

    Nothing is checked if ``known_zones`` is empty.
    """
    if not known_zones:
        return
    for layer in spec.layers.values():
        for path, text in _walk_strings(layer.options.model_dump(exclude_defaults=True)):
            # A time zone has the form Area/City, and is the last word of the value.
            match = re.search(r"(?i)(?<!\S)[a-z]+/\S+$", text)
            is_time_option = re.fullmatch(r"(?i)at|tz|.*time[_-]?zone", path[-1])
            if match and is_time_option and match[0] not in known_zones:
                location = ".".join(("layers", layer.name_in_file, *path))
                yield Finding(f"unknown time zone {match[0]}", location, "choose one from timedatectl list-timezones")


def _walk_strings(value: object, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield every string in nested options, with its path of keys."""
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, Mapping):
        for key, item in value.items():
            yield from _walk_strings(item, (*path, key))
    elif isinstance(value, tuple):
        for item in value:
            yield from _walk_strings(item, path)


def _check_secret(layer: Layer, path: tuple[str, ...], text: str, location: str) -> Iterator[Finding]:
    variable = path[-1] if path[0] == "environment" else ""
    if not (has_secret(text) or is_secret(variable, text)):
        return
    command = f"holdfast secret set {variable or 'NAME'} --app {layer.name}"
    if variable:
        remedy = f"remove it; unless Holdfast sets this variable itself, run {command}"
    elif path[0] in ("announce", "acme_dns"):
        remedy = 'put it into a file, name the file under `key`, and read it from "$HOLDFAST_KEY_FILE"'
    elif layer.kind == "app":
        remedy = f"read it from an environment variable, and set that with {command}"
        if path[0] == "build":
            remedy += ", and list the variable under `build_secrets`"
    else:
        remedy = "remove it"
    yield Finding(
        "this looks like a secret in plain text: anyone who can read this file can see it", location, remedy
    )


def _list_absent_packages(debian: Debian) -> Iterator[tuple[str, str, str]]:
    """Yield entries like those of `_HARMFUL_PACKAGES`, for versions of languages that a release does not have."""
    php, python, java = _LANGUAGE_VERSIONS[debian]
    yield (
        rf"(libapache2-mod-)?php(?!{re.escape(php)})\d(\.\d+)?(-.*)?",
        f"is not in Debian {debian}, which has PHP {php}",
        "leave the version out, as in php-gd; another version needs an `image`",
    )
    yield (
        rf"python(2.*|(?!{re.escape(python)})3\.\d+.*)?",
        f"is not in Debian {debian}, which has Python {python}",
        "use python3; another version needs an `image`",
    )
    yield (
        r"openjdk-(\d|1\d)-.*",
        f"is not in Debian {debian}, which has Java {java}",
        "use default-jre-headless; an older version needs an `image`",
    )


def _check_package(
    name: str, location: str, debian: Debian, components: Mapping[str, Component]
) -> Iterator[Finding]:
    for pattern, harm, remedy in (*_HARMFUL_PACKAGES, *_list_absent_packages(debian)):
        if re.fullmatch(pattern, name):
            yield Finding(f"{name} {harm}", location, remedy)
    # Reduce a package name such as default-mysql-server or postgresql-17 to the name of the product.
    product = re.sub(r"^default-|-(server|\d+)$", "", name)
    for engine in components.values():
        if engine.kind in ("database", "cache") and product in (engine.name, *engine.aliases):
            message = f"{name} is a {engine.kind} server; listed here, it would have no failover and no backup"
            yield Finding(
                message, location, f"remove it, and add the layer `{engine.kind}: {{engine: {engine.name}}}`"
            )
        elif name == engine.name and "edge" in (engine.kind, engine.beside_kind):
            yield Finding(f"{name} is part of the edge, which Holdfast sets up itself", location, "remove it")


def _check_floating_address(site: Spec) -> Iterator[Finding]:
    options = site.edge
    if not options.vip:
        return
    edge, vip = site.of_kind("edge")[0], IPv4Address(options.vip)
    location = f"sites.{site.site.name}.vip" if site.site and site.site.standby else f"layers.{edge.name}.vip"
    if re.fullmatch(r"lo|(docker|podman|virbr|dummy|tun|wg|tailscale)\d+", options.interface):
        message = f"{options.interface} cannot announce the floating address to the network that visitors come from"
        yield Finding(message, f"layers.{edge.name}.interface", "remove it: Holdfast detects the right interface")
    if options.moved_by_provider or vip not in site.network:
        return
    first_address, last_address = site.network[1], site.network[-2]
    if vip in (first_address, last_address):
        message = f"{vip} is often the router's address: if so, using it disconnects the whole network"
        severity = Severity.MEDIUM if vip == first_address else Severity.LOW
        yield Finding(message, location, "choose an unused address", severity)
    subnets = group_by_key((IPv4Network(f"{site.host(name).address}/24", strict=False), name) for name in edge.hosts)
    if len(subnets) > 1:
        message = (
            f"the edge hosts are in {' and '.join(map(str, subnets))}: the floating address cannot cross a router"
        )
        hosts_hint = next(
            (f" with `hosts: [{', '.join(names)}]`" for subnet, names in subnets.items() if vip in subnet), ""
        )
        yield Finding(
            message,
            location,
            f"unless {site.network} is one subnet, keep the edge in the subnet of {vip}{hosts_hint}",
        )


def _check_zones(spec: Spec) -> Iterator[Finding]:
    zones = sorted({host.zone for host in spec.hosts} - {host.name for host in spec.hosts})
    # Group the names that differ only in case and separators, such as "Rack 1" and "rack1".
    spellings_by_zone = group_by_key((re.sub(r"(?<=\D)[ _-]", "", zone.lower()), zone) for zone in zones)
    for spellings in spellings_by_zone.values():
        if len(spellings) > 1:
            yield Finding(
                "these count as different zones", ", ".join(spellings), "if they are one zone, use the same spelling"
            )


def _check_engine_files(layer: Layer, components: Mapping[str, Component]) -> Iterator[Finding]:
    """Yield a finding for each of an application's settings files that is inside an engine's folder."""
    engine_names = {
        name
        for component in components.values()
        if component.kind != layer.kind
        for name in (component.name, *component.aliases)
    }
    if getattr(layer.options, "image", ""):
        # The application runs in a container, so its settings files cannot clash with files on the host.
        return
    for path in getattr(layer.options, "settings", ()):
        # An engine's folder has the form /etc/ENGINE.
        if path.split("/")[2] in engine_names:
            message = f"{path} is among the files of a service that Holdfast configures"
            yield Finding(
                message, f"layers.{layer.name}.settings", "remove it, and use the options of that service's layer"
            )


def _check_logins(spec: Spec) -> Iterator[Finding]:
    for key, names in group_by_key((key, name) for name, key in spec.ssh.operators.items()).items():
        if len(names) > 1:
            message = f"{' and '.join(names)} have the same key: removing one of them revokes no access"
            yield Finding(message, "ssh.operators", "give each operator a key of their own")
        if message := find_key_weakness(key):
            yield Finding(message, f"ssh.operators.{names[0]}", NEW_KEY_REMEDY)
    for option in ("ssh", "host_key", "public"):
        # Hosts behind one NAT may share a public address, provided that they have different `ssh` destinations.
        hosts = (host for host in spec.hosts if option != "public" or not host.ssh)
        for value, names in group_by_key((getattr(host, option), host.name) for host in hosts).items():
            if value and len(names) > 1:
                message = f"these hosts have the same value for `{option}`, so Holdfast cannot tell them apart"
                yield Finding(message, ", ".join(names), "give each host a different value")


def _check_external_services(spec: Spec) -> Iterator[Finding]:
    """Yield a finding for each mail server, time server or jump host that is wrongly inside the cluster."""
    if spec.mail and _LOCALHOST.fullmatch(spec.mail.endpoint[0]):
        yield Finding(
            "each host would relay mail to itself: nothing is delivered", "mail.server", "name your mail service"
        )
    if spec.mail:
        yield from find_blocked_port(spec.edge.announce, spec.mail.endpoint[1], "mail.server")
    host_by_alias = {
        name: host.name for host in spec.hosts for name in (host.name, host.address, host.public, host.ssh) if name
    }
    for server in spec.time_servers:
        if server in host_by_alias or _LOCALHOST.fullmatch(server):
            yield Finding(f"{server} is in this cluster, whose hosts do not serve time", "time_servers", "remove it")
    # `ssh.jump` has the form [USER@]HOST[:PORT].
    jump = host_by_alias.get(spec.ssh.jump.rpartition("@")[2].partition(":")[0])
    if jump and len(spec.hosts) > 1:
        yield Finding(
            f"while {jump} is down, no server is reachable", "ssh.jump", "use a jump host outside the cluster"
        )


def _check_implausible_numbers(spec: Spec) -> Iterator[Finding]:
    """Yield findings for site promises that cannot be kept, huge memory sizes, and too short a drill timeout."""
    if spec.sites and spec.site_promises.rpo_s < 1:
        message = "commits do not wait for the other site: any short delay in replication breaks this promise"
        yield Finding(message, "promises.site.rpo", "promise 5s or more")
    announce = spec.edge.announce
    if spec.sites and announce and not announce.dns and announce.takes_s > spec.site_promises.rto_s:
        message = f"the provider alone takes up to {announce.takes} to redirect visitors"
        yield Finding(message, "promises.site.rto", f"promise {announce.takes_s + SWITCH_S:g}s or more")
    elif spec.sites and spec.site_promises.rto_s < SWITCH_S:
        message = f"a switch to the other site takes up to {SWITCH_S:g} s"
        yield Finding(message, "promises.site.rto", f"promise {SWITCH_S:g}s or more")
    for layer in spec.layers.values():
        size_gb = max(map(layer.options.memory_bytes, layer.hosts), default=0) // 2**30
        if size_gb > _MAX_PLAUSIBLE_MEMORY_GB:
            message = f"this layer takes {size_gb} GB of memory on each of its hosts"
            yield Finding(
                message,
                f"layers.{layer.name_in_file}",
                "if the servers do not have that much, correct the size or its unit",
            )
    if spec.drills_allowed and spec.drills_stop_s < min(spec.promises.rto_s, _LONGEST_USUAL_FAILOVER_S):
        message = "this is so short that a drill may be stopped during a failover, before the promised `rto` is over"
        yield Finding(message, "drills.stop_after", "remove it")
