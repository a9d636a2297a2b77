"""The files and units of an etcd member, and the services that it offers to other components."""

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Offer, Peer
from holdfast.core.contract.hooks.survivor import Survival
from holdfast.core.contract.kinds import DcsTerms, LockTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Unit, systemd_drop_in, value_mark
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.templates import render
from holdfast.engines.database.etcd import broker
from holdfast.engines.database.etcd.readings import QUOTA_BYTES

CLIENT_PORT = 2379
PEER_PORT = 2380
UNIT = "etcd.service"
TLS_DIR = "/etc/etcd/tls"
START_PROGRAM = "/usr/local/lib/holdfast/etcd-start"
STOP_PROGRAM = "/usr/local/lib/holdfast/etcd-stop"
MEMBERS_PROGRAM = "/usr/local/lib/holdfast/etcd-members"
TERMS = DcsTerms(protocol="etcd3", client_package="python3-etcd", gateway="/v3")


def declare(spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Offer ``dcs`` to databases and ``lock`` to applications, and declare the ports that peers use."""
    lock_offers = (Offer(LockTerms(), broker.PORT),) if broker.client_layers(spec) else ()
    return Declaration(
        offers=(Offer(TERMS, CLIENT_PORT), *lock_offers),
        peers=(Peer(PEER_PORT, "Raft", twice=True), Peer(CLIENT_PORT, "joining and leaving")),
        identities=("dcs", *(offer.kind for offer in lock_offers)),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    return (
        Package("etcd-server"),
        Package("etcd-client"),
        Package("python3"),
        Directory("/etc/etcd"),
        Directory(TLS_DIR, owner="etcd", group="etcd", mode=0o700),
        *_certificate_parts(context.host.name),
        File("/etc/default/etcd", _render_settings(context), unit=UNIT, effect=Effect.RESTART),
        launcher_file(START_PROGRAM, "etcd start"),
        launcher_file(MEMBERS_PROGRAM, "etcd members"),
        launcher_file(STOP_PROGRAM, "etcd stop"),
        systemd_drop_in(UNIT, _render_drop_in(context)),
        File("/etc/profile.d/holdfast-etcd.sh", render(__package__, "operator.sh.j2", port=CLIENT_PORT, tls=TLS_DIR)),
        Unit(UNIT),
        *broker.broker_parts(context, f"127.0.0.1:{CLIENT_PORT}", TLS_DIR),
    )


def _certificate_parts(host: str) -> tuple[Part, ...]:
    # etcd rereads its certificate and key at every handshake, so rotating them needs no restart. It reads the CA
    # only at startup.
    return (
        File(f"{TLS_DIR}/ca.crt", value_mark("pki/ca/dcs.crt"), unit=UNIT, effect=Effect.RESTART),
        File(f"{TLS_DIR}/host.crt", value_mark(f"pki/dcs/{host}.crt"), owner="etcd", group="etcd"),
        File.private(f"{TLS_DIR}/host.key", value_mark(f"pki/dcs/{host}.key"), "etcd"),
    )


def _render_settings(context: Context) -> str:
    return render(
        __package__,
        "etcd.j2",
        name=context.host.name,
        address=context.host.address,
        cluster=context.spec.name,
        data=data_folder(context),
        initial=",".join(f"{peer.name}={_peer_url(peer)}" for peer in context.peers),
        client_port=CLIENT_PORT,
        peer_port=PEER_PORT,
        quota_bytes=QUOTA_BYTES,
        tls=TLS_DIR,
    )


def data_folder(context: Context) -> str:
    """Return the path of a member's data directory."""
    return f"/var/lib/etcd/{context.spec.name}"


def expel(context: Context, host: Host) -> tuple[str, ...]:
    """Return the command that removes a host from the member list."""
    return (MEMBERS_PROGRAM, "remove", client_url(context.host), _peer_url(host))


def _peer_url(host: Host) -> str:
    return f"https://{host.address}:{PEER_PORT}"


def client_url(host: Host) -> str:
    """Return the URL at which a host's member serves clients."""
    return f"https://{host.address}:{CLIENT_PORT}"


def _render_drop_in(context: Context) -> str:
    return render(
        __package__,
        "etcd.service.j2",
        start=START_PROGRAM,
        stop=STOP_PROGRAM,
        members=MEMBERS_PROGRAM,
        data=data_folder(context),
        name=context.host.name,
        peer_url=_peer_url(context.host),
        client_url=client_url(context.host),
        others=[client_url(peer) for peer in context.peers if peer != context.host],
    )


def survive(context: Context) -> Survival:
    """Return the command that lets the only surviving member start over, by moving its data directory aside.

    The member then starts with an empty store, a new cluster ID and no leases of lost hosts. etcd's clients write
    their keys again.
    """
    script = '[ ! -e "$0" ] || { rm -rf "$0.abandoned" && mv -T "$0" "$0.abandoned" && sync -f "$0.abandoned"; }'
    return Survival(assess_argv=(), detach_argv=("sh", "-c", script, data_folder(context)))
