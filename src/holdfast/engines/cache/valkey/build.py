"""Build the cache on one host: a server on data hosts, and a sentinel on sentinel hosts."""

import json
from dataclasses import replace

from holdfast.config.spec import ApplicationOptions, Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Offer, Peer
from holdfast.core.contract.hooks.site_state import REPORTS_FOLDER
from holdfast.core.contract.kinds import CacheTerms, ClientProgram
from holdfast.core.contract.parts import (
    Effect,
    File,
    Package,
    Part,
    Secret,
    Unit,
    running_unit,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.programs import code_digest_file, launcher_file
from holdfast.core.contract.task import Task, until_role_left
from holdfast.core.contract.templates import MANAGED_HEADER, render
from holdfast.core.contract.tls_files import tls_files
from holdfast.engines.cache.valkey.names import TOOL, names_of
from holdfast.engines.cache.valkey.spec import ValkeyOptions, min_replicas, quorum, sentinel_hosts
from holdfast.engines.damaged_data import PROGRAM
from holdfast.engines.memory_claims import memory_claims

USER = "valkey"
KEPT_DAYS = 14
CHECK_KEY = "holdfast:check"
# `service/switchover.py` sets this key, to keep the routers away.
LEAVING_KEY = "holdfast:leaving"
# `service/site.py` sets this one at the standby site.
STANDBY_KEY = "holdfast:standby"
ACL_USERS = ("app", "operator", "probe", "replication", "sentinel")


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the data hosts and the hosts that only run a sentinel."""
    return tuple(sorted({*layer.hosts, *sentinel_hosts(spec, layer)}))


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Offer the cache on data hosts, and declare the replication and sentinel connections between peers."""
    # With ``twice``, small packets are sent twice, to survive packet loss. Clients use the server's port too, and
    # duplicating their packets would halve the cache's speed. So ``sender`` limits this to Valkey's own packets.
    names = names_of(layer)
    replication = Peer(names.port, "replication, and sentinels watching", twice=True, sender=USER)
    peers = (replication, Peer(names.sentinel_port, "sentinels voting", twice=True))
    site_peers = (Peer(names.port, "the keys move in a site switch", between_sites=True),) if spec.sites else ()
    offers = (Offer(_cache_terms(spec, layer), names.port),) if host.name in layer.hosts else ()
    return Declaration(offers, peers=peers + site_peers)


def _has_clients_without_tls(spec: Spec, layer: Layer) -> bool:
    return bool(layer.owner) and ApplicationOptions.of(spec.layers[layer.owner]).lacks_tls(layer)


def _cache_terms(spec: Spec, layer: Layer) -> CacheTerms:
    names = names_of(layer)
    # HAProxy finds the primary with these checks, each a request and its expected reply. The second one deletes a
    # nonexistent key. That changes nothing, but succeeds only on a primary that accepts writes. A replica refuses it,
    # and so does a primary that has lost all its replicas. After a refusal, QUIT ends the connection at once, so that
    # the check does not wait for its timeout.
    closing_keys = f"{LEAVING_KEY} {STANDBY_KEY}" if spec.sites else LEAVING_KEY
    checks = (
        (f"AUTH probe {value_mark(names.secret('probe'))}", "+OK"),
        (f"DEL {CHECK_KEY}\r\nEXISTS {closing_keys}\r\nQUIT", ":0\r\n:0"),
    )
    has_plain_clients = _has_clients_without_tls(spec, layer)
    login = () if has_plain_clients else ("--tls", "--cacert", "{ca_file}", "--user", "{user}")
    return CacheTerms(
        scheme="rediss",
        user="app",
        secret=names.secret("app"),
        checks=checks,
        has_plain_clients=has_plain_clients,
        client=ClientProgram("valkey-tools", "REDISCLI_AUTH", ("valkey-cli", "-e", "-p", "{port}", *login)),
        default_port=6379,
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    host_name, names = context.host.name, names_of(context.layer)
    return (
        *(Secret(names.secret(user)) for user in ACL_USERS),
        Package("valkey-tools"),
        File(names.settings_file, _render_settings(context), mode=0o600, sensitive=True),
        # The launcher is written before all other files. A primary switches over before it is updated, and the
        # switchover needs the launcher.
        replace(launcher_file(TOOL, "valkey"), early=True),
        *(_server_parts(context) if host_name in context.layer.hosts else ()),
        *(_sentinel_parts(context) if host_name in sentinel_hosts(context.spec, context.layer) else ()),
        *(_site_parts(context) if context.spec.sites and host_name in context.layer.hosts else ()),
    )


def _site_parts(context: Context) -> tuple[Part, ...]:
    """Return the service that keeps the cache's keys at the site in charge."""
    names = names_of(context.layer)
    unit, reports = f"site-{names.group}.service", REPORTS_FOLDER.removeprefix("/run/")
    text = render(
        __package__, "site.service.j2", layer=context.layer.name, command=names.program("site"), reports=reports
    )
    return (code_digest_file(unit, "valkey site"), *running_unit(unit, text))


def empty_cache(context: Context) -> tuple[str, ...]:
    """Return the command that empties the whole cache; () on a host that only runs a sentinel."""
    return names_of(context.layer).program("flush") if context.host.name in context.layer.hosts else ()


def keep_cache(context: Context) -> tuple[str, ...]:
    """Return the program that saves and loads the keys that a restore removes; () on a host with only a sentinel."""
    return names_of(context.layer).program("kept") if context.host.name in context.layer.hosts else ()


def switchover(context: Context, to_host: str) -> Task:
    """Return the task that promotes the replica on ``to_host``, or any replica, without losing a write."""
    target = (context.spec.host(to_host).address,) if to_host else ()
    return Task(
        context.member,
        (*names_of(context.layer).program("switchover"), *target),
        description=f"switchover: {context.member.name} gives the lead to {to_host or 'another member'}",
        reason="new connections wait until a replica has caught up and is promoted: nothing is lost",
        interruption="commands wait for about a second",
        pending=until_role_left(context.member, "primary"),
        timeout_s=600.0,
    )


def _render_settings(context: Context) -> str:
    """Return the JSON settings of the cache's programs. `service/cache.py` explains the keys."""
    names, options = names_of(context.layer), ValkeyOptions.of(context.layer)
    tls_subfolder = "tls" if context.host.name in context.layer.hosts else "sentinel-tls"
    auto_sized_hosts = [context.spec.host(name) for name in context.layer.hosts if options.memory_percent(name)]
    settings = {
        "group": names.group,
        "own": context.host.address,
        "port": names.port,
        "sentinel_port": names.sentinel_port,
        "data": _addresses(context.spec, context.layer.hosts),
        "sentinels": _addresses(context.spec, sentinel_hosts(context.spec, context.layer)),
        "quorum": quorum(context.spec, context.layer),
        "tls": f"{names.folder}/{tls_subfolder}",
        "passwords": {user: value_mark(names.secret(user)) for user in ("operator", "probe")},
        "folder": names.folder,
        "state": names.state,
        "server": names.server,
        "sentinel_settings": names.sentinel_settings,
        "put_aside": PROGRAM,
        "layer": context.layer.name,
        "claims": {host.address: memory_claims(context.spec, host.name) for host in auto_sized_hosts},
    }
    if other_site := context.spec.other_site:
        remote_hosts = other_site.layers[context.layer.name].hosts
        settings["site"] = context.host.site
        settings["remote_servers"] = {name: other_site.host(name).address for name in remote_hosts}
    return json.dumps(settings, indent=2, sort_keys=True) + "\n"


def _addresses(spec: Spec, hosts: tuple[str, ...]) -> list[str]:
    return [spec.host(host).address for host in hosts]


def _server_parts(context: Context) -> tuple[Part, ...]:
    names = names_of(context.layer)
    unit, folder = names.server, names.folder
    return (
        Package("valkey-server"),
        *_certificate_files(context, f"{folder}/tls", unit),
        _config_file(context, f"{folder}/users.acl", "users.acl.j2", unit, Effect.RELOAD),
        _config_file(context, f"{folder}/holdfast.conf", "valkey.conf.j2", unit, Effect.RESTART),
        File(f"/etc/systemd/system/{names.first_copy}", render(__package__, "first-copy.service.j2", names=names)),
        File(f"/etc/systemd/system/{names.sizing}", render(__package__, "sizing.service.j2", names=names)),
        # The copies of `service/kept.py` hold logins, so they expire.
        File(
            f"/etc/tmpfiles.d/kept-{names.group}.conf",
            f"{MANAGED_HEADER}e {names.state}.kept - - - mM:{KEPT_DAYS}d\n",
        ),
        systemd_drop_in(unit, render(__package__, "server.service.j2", names=names)),
        Unit(unit, loads_data=True),
    )


def _sentinel_parts(context: Context) -> tuple[Part, ...]:
    names = names_of(context.layer)
    unit, folder, warning_script = names.sentinel, names.folder, names.script("warned")
    peers = [peer.address for peer in context.peers]
    replicas = _addresses(context.spec, context.layer.hosts)
    # The sentinel runs this script for each of its warnings.
    script_text = render(__package__, "warned.sh.j2", names=names, own=context.host.address, replicas=replicas)
    return (
        Package("valkey-sentinel"),
        *_certificate_files(context, f"{folder}/sentinel-tls", unit),
        File(warning_script, script_text, mode=0o755),
        _config_file(context, f"{folder}/sentinel.acl", "sentinel.acl.j2", unit, Effect.RELOAD),
        _config_file(context, names.sentinel_settings, "sentinel.conf.j2", unit, Effect.RELOAD),
        systemd_drop_in(unit, render(__package__, "sentinel.service.j2", names=names, peers=peers)),
        Unit(unit),
    )


def _config_file(context: Context, path: str, template: str, unit: str, effect: Effect) -> File:
    """Return a configuration file that contains passwords."""
    names, rotation = names_of(context.layer), context.spec.rotation
    accepted_passwords = {
        user: " ".join(f">{password}" for password in rotation.accepted_passwords(names.secret(user)))
        for user in ACL_USERS
    }
    content = render(
        __package__,
        template,
        names=names,
        host=context.host,
        options=ValkeyOptions.of(context.layer),
        min_replicas=min_replicas(context.layer),
        has_replicas=len(context.layer.hosts) > 1,
        password={user: value_mark(names.secret(user)) for user in ACL_USERS},
        accepted=accepted_passwords,
        check_keys=(CHECK_KEY, LEAVING_KEY, STANDBY_KEY),
        has_plain_clients=_has_clients_without_tls(context.spec, context.layer),
    )
    return File(path, content, group=USER, mode=0o640, unit=unit, effect=effect, sensitive=True)


def _certificate_files(context: Context, folder: str, unit: str) -> tuple[Part, ...]:
    """Return a copy of the host's certificate for ``unit``.

    The server and the sentinel each have their own copy, because a `File` can name only one unit to reload.
    """
    return tls_files(folder, context.host.name, purpose="", owner="root", group=USER, unit=unit, modes=(0o640, 0o640))


def data_folders(context: Context) -> tuple[str, ...]:
    """Return the server's data folder; none on a host that only runs a sentinel."""
    return (names_of(context.layer).state,) if context.host.name in context.layer.hosts else ()
