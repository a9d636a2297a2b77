"""Visiting and removing a staging copy."""

import socket
import ssl
from base64 import b64encode
from contextlib import closing
from http.client import HTTPSConnection

from holdfast.state.vault import Vault
from tests.support.lab.cluster import LabCluster

LEFT = """
find /etc /opt /usr/local /var/lib -xdev \\( -name '*staging_*' -o -name '*-staging' \\) 2> /dev/null
grep -l staging_ /etc/passwd /etc/group; grep -l staging /etc/nginx/nginx.conf
ls -A /var/lib/mysql/.copies 2> /dev/null | grep dump; ls -d /var/lib/postgresql/*/*-dump 2> /dev/null
nft list ruleset | grep staging; ps -eo args | grep '[s]taging_'
"""


def password(cluster: LabCluster, application: str = "app") -> str:
    """Return what `staging login` prints; the cluster of a test would take that for a leak."""
    hidden = Vault.beside(cluster.file).secret_names()
    return next(text for text, name in hidden.items() if name == f"app-staging_{application}/visitor-password")


def visit(cluster: LabCluster, name: str, path: str, secret: str, form: str = "") -> tuple[int, str]:
    """Ask for a name that no DNS knows, and check its certificate."""
    headers = {"Authorization": f"Basic {b64encode(f'staging:{secret}'.encode()).decode()}"}
    headers |= {"Content-Type": "application/x-www-form-urlencoded"} if form else {}
    context = ssl.create_default_context(cafile=cluster.authority)
    with closing(HTTPSConnection(name)) as link:
        link.sock = context.wrap_socket(socket.create_connection((cluster.vip, 443), 60), server_hostname=name)
        link.request("POST" if form else "GET", path, form or None, headers)
        answer = link.getresponse()
        return answer.status, answer.read().decode(errors="replace")


def remove(cluster: LabCluster, *app: str) -> None:
    """Remove a copy, and look for what is left of it."""
    cluster.holdfast("staging", "remove", *app, "-y", timeout_s=600)
    assert {
        host: cluster.inside(host, "sh", "-s", stdin=LEFT, check=False) for host in cluster.hosts
    } == dict.fromkeys(cluster.hosts, "")
    assert not [name for name in Vault.beside(cluster.file).secret_names().values() if "staging" in name]
    cluster.holdfast("plan", "--exit-code")
