"""Trying what a vault has against the engines of a running cluster, as the thief of a laptop would."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Part, Unit
from holdfast.engines.backup.restic.build import DATABASES, FILES, SOCKET
from holdfast.state import authority
from holdfast.state.vault import Vault
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

# By engine: the ports that want a certificate, and its purpose.
DOORS = {
    "etcd": {2379: "dcs", 2380: "dcs"},
    "postgres": {8008: "sql"},
    "galera": {4567: "sql"},
    "valkey": {6379: "host"},
    "gluster": {24007: "shared-folder", 24011: "shared-folder"},
    "pgbackrest": {8432: "archive"},
    "prometheus": {9100: "metrics"},
}
# All read the secret from standard input. (TLS 1.2 refuses a certificate within the handshake.)
CERTIFICATE = (
    "cat >/run/tried.pem; openssl s_client -tls1_2 -connect {address}:{port} -cert /run/tried.pem </dev/null"
)
PSQL = "PGPASSWORD=$(cat) psql -w 'host={address} user={user} {more}' -c 'SHOW port'"
MARIADB = "MYSQL_PWD=$(cat) mariadb -h {address} -u {user} --skip-ssl-verify-server-cert -e 'SELECT 1'"
VALKEY = "valkey-cli -h {address} -p {port} --tls --insecure -x AUTH {user} | grep -x OK"
LOGS = "sed 's/.*/user = holdfast:&/' | curl -fsk -K - https://{address}:9428/select/logsql/query?query=nothing"


def values_of(cluster: LabCluster) -> Mapping[str, str]:
    """Return all passwords of a folder's vault, and certificates that its CAs have just signed."""
    return Vault.beside(cluster.file).values_for(cluster.design, authority.now())


def opened_by(cluster: LabCluster, values: Mapping[str, str]) -> dict[str, bool]:
    """Return for each password and certificate, at each member that asks for it, whether it is let in."""
    design, found = cluster.design, {}
    # Without PostgreSQL, the backup layer has members that run nothing.
    for member in filter(design.parts.get, design.members):
        engine, address = design.components[member.component].name, design.spec.host(member.host).address
        for number, (name, script) in enumerate(_tries(engine, member, design.parts[member], address)):
            shell = ("sh", "-c", f"({script}) >/dev/null 2>&1 && echo in")
            said = cluster.inside(member.host, *shell, stdin=values[name], check=False)
            found[f"{member.name} #{number} {name}"] = said == "in\n"
    return found


@contextmanager
def all_replaced(machines: LabCluster, clone: LabCluster, measured: Measured) -> Iterator[None]:
    """What a clone's vault opens before the block, it opens afterwards with new values, and not with the old ones."""
    stolen = values_of(clone)
    doors = opened_by(machines, stolen)
    assert all(doors.values()), doors
    yield
    assert [name for name, opened in opened_by(machines, stolen).items() if opened] == []
    assert opened_by(machines, values_of(clone)) == doors
    measured("old passwords and certificates that were tried and refused", len(doors))


def _tries(engine: str, member: Member, parts: Collection[Part], address: str) -> Iterator[tuple[str, str]]:
    # Of restic's members, only the repository hosts listen.
    repositories = {each.port: each.purpose for each in (FILES, DATABASES) if Unit(each.unit(SOCKET)) in parts}
    for port, purpose in (DOORS.get(engine, {}) | repositories).items():
        yield f"pki/{purpose}/{member.host}.pem", CERTIFICATE.format(address=address, port=port)
    if engine == "postgres":
        for user, more in {"app": "", "rewinder": "dbname=postgres", "replicator": "replication=true"}.items():
            yield f"database/{user}", PSQL.format(address=address, user=user, more=more)
    elif engine == "galera":
        for user in ("app", "holdfast_drill"):
            yield f"galera/{user}", MARIADB.format(address=address, user=user)
    elif engine == "valkey":
        both = ("operator", "probe", "sentinel")
        for port, users in {6379: ("app", "replication", *both), 26379: both}.items():
            yield from ((f"cache/{user}", VALKEY.format(address=address, port=port, user=user)) for user in users)
    elif engine == "victorialogs":
        yield "logs/password", LOGS.format(address=address)


def rotate_until(clone: LabCluster, *signs: str) -> None:
    """Begin a rotation, and kill the command when it has said all of these, one after the other."""
    with clone.running("secret", "rotate", "-y") as process:
        assert process.stderr
        said = [""]
        for sign in signs:
            while sign not in said[-1]:
                said.append(process.stderr.readline())
                assert said[-1], "".join(said)
