"""Authorize the cluster's hosts on the old server of a live import, each for its own jobs only.

`features/live_import/service/access.py` enforces the limits there.
"""

import secrets
from collections.abc import Mapping
from dataclasses import replace
from ipaddress import IPv4Address

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from holdfast.common.text import clean
from holdfast.core.contract.hooks.live_import import KEY_DAYS, LiveImport
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.features.app_import.database import find_database
from holdfast.features.live_import.cutover_state import DATABASE_JOB
from holdfast.features.live_import.engine.build import find_database_hosts
from holdfast.features.live_import.engine.names import KEY_LENGTH, KEY_TEXT, ImporterNames
from holdfast.features.live_import.old_server import OldServer
from holdfast.features.live_import.service.access import Grant
from holdfast.ssh.connection import Wire

# Logs in with the private key from stdin. $0 is the server's host key, and the other arguments are for ssh.
_LOGIN_SCRIPT = """set -e; umask 077; folder=$(mktemp -d); trap 'rm -r "$folder"' EXIT
cat > "$folder/key"; echo "old $0" > "$folder/known_hosts"
ssh -F none -T -i "$folder/key" -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=10 -o HostKeyAlias=old \\
    -o UserKnownHostsFile="$folder/known_hosts" -o StrictHostKeyChecking=yes "$@"
"""


async def authorize_hosts(
    design: Design, live_import: LiveImport, secret_values: Mapping[str, str], fleet: Fleet, old_server: OldServer
) -> None:
    """Authorize the key of each reachable host for `KEY_DAYS`, and revoke all others. Raises RunError, WireError."""
    names, grants = ImporterNames(design.spec.layers[live_import.application]), {}
    # Behind NAT, only the old server knows a host's address. The hosts ask for it with a key that can do no more.
    echo_key = KEY_TEXT.format(secrets.token_hex(KEY_LENGTH // 2))
    await old_server.call(type(None), "authorize_echo", public_key=_derive_public_key(echo_key))
    for host in (member.host for member in design.members_of(names.member) if member.host in fleet.wires):
        address = await _ask_for_address(host, fleet.wires[host], live_import, echo_key)
        public_key = _derive_public_key(KEY_TEXT.format(secret_values[names.key_secret(host)]))
        grants[host] = make_grant(design, live_import, host, public_key, address)
    await old_server.call(type(None), "authorize", grants=grants, valid_s=KEY_DAYS * 86400)


def make_grant(design: Design, live_import: LiveImport, host: str, public_key: str, address: str) -> Grant:
    """Return the rights that a host's jobs need."""
    layer = design.spec.layers[live_import.application]
    folders = live_import.folders if host in layer.hosts else {}
    voters = (host, *(ImporterNames(layer).folder_job(design.spec, folder, host) for folder in folders))
    grant = Grant(public_key, address, voters, tuple(folders.values()))
    if host not in find_database_hosts(design.spec, layer):
        return grant
    following = find_database(design, layer.name).terms.following
    assert following
    return replace(
        grant, voters=(*voters, DATABASE_JOB), user=following.source_user, tunnel=live_import.database_endpoint
    )


def _derive_public_key(private_key: str) -> str:
    public_key = load_pem_private_key(private_key.encode(), password=None).public_key()
    return public_key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


async def _ask_for_address(host: str, wire: Wire, live_import: LiveImport, echo_key: str) -> str:
    destination = ("-p", str(live_import.ssh_port), "-l", live_import.ssh_user, live_import.address)
    output = await wire.run(("sh", "-c", _LOGIN_SCRIPT, live_import.host_key, *destination), echo_key.encode(), 60)
    try:
        return str(IPv4Address(output.stdout.strip().rpartition("\n")[2].partition(" ")[0]))
    except ValueError:
        reason = clean(output.stderr.strip().rpartition("\n")[2])
        raise RunError(
            f"{host} cannot log in to the old server, which needs OpenSSH 7.8 or later: {reason}"
        ) from None
