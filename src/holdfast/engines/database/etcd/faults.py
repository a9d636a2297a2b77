"""Faults that drills inject into etcd: a full or damaged store, an expired certificate, and a change of leader."""

import json

from holdfast.common.quoting import python_argv, shell_argv
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection
from holdfast.core.contract.probes import Output
from holdfast.engines.database.etcd.build import CLIENT_PORT, TLS_DIR, UNIT, client_url, data_folder
from holdfast.engines.fault_injections import (
    expect_output,
    expire_certificate,
    on_each_member,
    recent_journal_command,
)

# etcdctl and curl use the same names for these options.
TLS_OPTIONS = ("--cacert", f"{TLS_DIR}/ca.crt", "--cert", f"{TLS_DIR}/host.crt", "--key", f"{TLS_DIR}/host.key")
# The common start of the two Python scripts. Their arguments are the member's URL and the folder of its certificates.
_CLIENT_SCRIPT = """
import json, ssl, sys, time, urllib.request
url, tls = sys.argv[1:]
context = ssl.create_default_context(cafile=f"{tls}/ca.crt")
context.load_cert_chain(f"{tls}/host.crt", f"{tls}/host.key")
def post(url, path, body):
    request = urllib.request.Request(url + path, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=5, context=context) as response:
        return json.load(response)
local_id = post(url, "/v3/maintenance/status", {})["header"]["member_id"]
"""
# Raise the alarm as a member does when its quota is used up. All members refuse writes until it is disarmed.
_RAISE_ALARM_SCRIPT = """
post(url, "/v3/maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": local_id})
"""
# Ask the current leader to transfer the leadership to the local member, and wait until that has happened.
_TAKE_LEADERSHIP_SCRIPT = """
deadline = time.monotonic() + 10
while time.monotonic() < deadline:
    leader = post(url, "/v3/maintenance/status", {}).get("leader")
    if local_id == leader:
        sys.exit(0)
    for member in post(url, "/v3/cluster/member/list", {})["members"]:
        if member["ID"] == leader:
            post(member["clientURLs"][0], "/v3/maintenance/transfer-leadership", {"targetID": local_id})
    time.sleep(0.1)
sys.exit("the dcs leader did not switch over within 10 s")
"""
# Overwrite the first pages of the store with random bytes, as a failing disk might.
_DAMAGE_STORE_SCRIPT = """
set -e
systemctl stop "$1"
dd if=/dev/urandom of="$2/member/snap/db" bs=4096 count=4 conv=notrunc status=none
systemctl start --no-block "$1"
"""


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of this engine."""
    context_by_host = {context.host.name: context for context in contexts}
    return (
        Fault(
            "etcd-nospace",
            "raise the NOSPACE alarm on {hosts}: the store refuses every write",
            target="dcs_leader",
            promise="the database leader keeps running, as long as all database members confirm that it leads",
            diagnosis="the store is full (alarm NOSPACE): compact and defragment it, then disarm the alarm",
            injections=on_each_member(context_by_host, _inject_nospace),
            codes=("E3",),
        ),
        Fault(
            "etcd-lead",
            "make the dcs member on {hosts} the leader",
            target="leader",
            promise="nobody notices",
            diagnosis="the dcs leader was on {hosts}: losing that host also causes a dcs election",
            injections=on_each_member(context_by_host, _inject_leadership),
        ),
        Fault(
            "etcd-store",
            "overwrite the store of the member on {hosts} with random bytes",
            target="dcs_follower",
            promise="the member quarantines its store and rejoins; nobody notices",
            diagnosis="the store of etcd on {hosts} was damaged; the member rejoined with an empty one",
            injections=on_each_member(context_by_host, _inject_damage),
            codes=("D7",),
        ),
        Fault(
            "etcd-certificate",
            "give the member on {hosts} an expired certificate",
            target="dcs_follower",
            promise="the other members keep the quorum; nobody notices",
            diagnosis="the certificate of etcd on {hosts} has expired, so new connections to it are refused",
            injections=on_each_member(context_by_host, _inject_expired_certificate),
            codes=("E6",),
        ),
    )


def _inject_nospace(context: Context) -> Injection:
    url = client_url(context.host)
    alarm_argv = ("etcdctl", "--endpoints", url, *TLS_OPTIONS, "alarm")
    evidence = Evidence(
        (*alarm_argv, "list"), expect_output("NOSPACE", "the alarm NOSPACE is raised: the store refuses writes")
    )
    inject_argv = python_argv(_CLIENT_SCRIPT + _RAISE_ALARM_SCRIPT, url, TLS_DIR)
    return Injection(context.host.name, (inject_argv,), heal=((*alarm_argv, "disarm"),), evidence=(evidence,))


def _inject_leadership(context: Context) -> Injection:
    url = client_url(context.host)
    status_argv = ("curl", "-sS", *TLS_OPTIONS, "--max-time", "2", "-d", "{}", f"{url}/v3/maintenance/status")
    inject_argv = python_argv(_CLIENT_SCRIPT + _TAKE_LEADERSHIP_SCRIPT, url, TLS_DIR)
    return Injection(
        context.host.name, (inject_argv,), heal=(), evidence=(Evidence(status_argv, read_leadership_evidence),)
    )


def read_leadership_evidence(output: Output) -> str:
    """Return a message if the member's status shows that it is the leader, otherwise ""."""
    status = json.loads(output.stdout) if output.exit_code == 0 else {}
    member_id = status.get("header", {}).get("member_id")
    return "the member leads the dcs" if member_id and member_id == status.get("leader") else ""


def _inject_damage(context: Context) -> Injection:
    evidence = Evidence(recent_journal_command(UNIT), read_damage_evidence)
    inject_argv = shell_argv(_DAMAGE_STORE_SCRIPT, UNIT, data_folder(context))
    return Injection(context.host.name, (inject_argv,), heal=(), evidence=(evidence,))


def read_damage_evidence(output: Output) -> str:
    """Return the journal line in which the member reports its damaged store before it rejoins, or ""."""
    return next((line for line in output.stdout.splitlines() if "is damaged: put aside" in line), "")


def _inject_expired_certificate(context: Context) -> Injection:
    # etcd rereads its certificate at every handshake, so no reload is needed.
    reload_commands = ()
    address = f"{context.host.address}:{CLIENT_PORT}"
    return expire_certificate(
        context.host.name, f"{TLS_DIR}/host.crt", f"{TLS_DIR}/host.key", reload_commands, address
    )
