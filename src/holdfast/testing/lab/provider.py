"""The network of a lab that simulates a provider.

    this computer ── uplink ── provider ── outside
                                │    │
                          machines' interfaces

The provider is a network namespace with bridges, routes and an API. The outside is another network namespace,
used by the operator and the customers. The uplink gives the provider outbound access through this computer, as set
up in `testing/lab/network.py`. This computer has no address in the simulated networks, and no route there.
"""

from collections.abc import Iterable

from holdfast.host import files
from holdfast.testing.lab import namespaces, network, provider_rules, topology
from holdfast.testing.lab.api import server
from holdfast.testing.lab.computer import LABS, Say, module_argv, run, run_unchecked, start_daemon
from holdfast.testing.lab.plan import LabPlan, bridge_mac, bridge_name, link_name, router_name, serialize_plan
from holdfast.testing.lab.processes import kill_process
from holdfast.testing.lab.provider_rules import OUTSIDE_LINK, UPLINK

# New namespaces inherit some settings from this computer, so set them explicitly. proxy_arp is needed because a
# machine expects all addresses in the /24 of its public address to be on its link. Without proxy_arp, the machine
# could not reach a real host in that range, such as a package mirror.
SYSCTL_SCRIPT = """
set -eu
cd /proc/sys/net
echo 1 >ipv4/ip_forward
[ ! -d ipv4/conf/public ] || echo 1 >ipv4/conf/public/proxy_arp
echo 0 | tee ipv4/conf/*/rp_filter ipv4/conf/*/send_redirects
[ ! -d bridge ] || echo 0 >bridge/bridge-nf-call-iptables
"""


def ensure(plan: LabPlan, say: Say) -> None:
    """Set up the provider, the outside and the uplink, where missing. Raises LabError."""
    provider_netns, outside_netns = namespaces.provider_namespace(plan.name), namespaces.outside_namespace(plan.name)
    for name in (provider_netns, outside_netns):
        if not namespaces.exists(name):
            run(["ip", "netns", "add", name])
    # A caller in the outside namespace cannot configure this computer's network. There is no need to: that
    # namespace can only be entered if the lab and its uplink exist already.
    if not namespaces.is_current(outside_netns):
        _ensure_uplink(plan, say)
    mac = bridge_mac(plan.name)
    bridge_commands = [f"link add {name} address {mac} type bridge" for name in provider_rules.bridge_mtus(plan)]
    _run_ip_batch_unchecked(
        provider_netns, [*bridge_commands, f"link add {OUTSIDE_LINK} type veth peer name eth0 netns {outside_netns}"]
    )
    namespace_prefix = namespaces.provider_prefix(plan.name)
    # Load the firewall before the routes, so no forbidden packet can leave.
    run([*namespace_prefix, "nft", "-f", "-"], provider_rules.render_firewall(plan))
    _run_ip_batch(provider_netns, provider_rules.route_commands(plan))
    _run_ip_batch(outside_netns, provider_rules.outside_route_commands())
    run([*namespace_prefix, "sh", "-c", SYSCTL_SCRIPT])
    if plan.other_networks:
        _ensure_site_router(plan)
    _ensure_api(plan)


def remove(lab: str) -> None:
    """Remove both namespaces, if they exist. Only the processes in the provider's namespace are killed."""
    if namespaces.exists(namespaces.provider_namespace(lab)):
        for pid in run(["ip", "netns", "pids", namespaces.provider_namespace(lab)]).split():
            kill_process(int(pid))
        network.remove_link(_uplink_name(lab))
    for name in filter(namespaces.exists, (namespaces.provider_namespace(lab), namespaces.outside_namespace(lab))):
        run(["ip", "netns", "delete", name])


def _uplink_name(lab: str) -> str:
    return link_name(lab, host="")


def _ensure_uplink(plan: LabPlan, say: Say) -> None:
    network.ensure(topology.plan_uplink(plan), say)
    link, mtu = _uplink_name(plan.name), str(network.uplink_mtu())
    peer = ("peer", "name", UPLINK, "mtu", mtu, "netns", namespaces.provider_namespace(plan.name))
    run_unchecked(["ip", "link", "add", link, "mtu", mtu, "type", "veth", *peer])
    run(["ip", "link", "set", link, "master", bridge_name(plan.name), "up"])


def _ensure_site_router(plan: LabPlan) -> None:
    provider_netns = namespaces.provider_namespace(plan.name)
    device = router_name(plan.name)
    namespace_prefix = namespaces.provider_prefix(plan.name)
    _run_ip_batch_unchecked(
        provider_netns,
        [f"tuntap add dev {device} mode tun", f"link set {device} up", *provider_rules.site_route_commands(plan)],
    )

    def is_router_running() -> bool:
        return run([*namespace_prefix, "cat", f"/sys/class/net/{device}/carrier"]).strip() == "1"

    description = f"the router between the sites of lab {plan.name}"
    start_daemon([*namespace_prefix, *module_argv("router", plan.name)], is_router_running, description)


def _ensure_api(plan: LabPlan) -> None:
    files.replace(LABS / plan.name / server.PLAN_FILE, serialize_plan(plan))
    with namespaces.enter_namespace(namespaces.provider_namespace(plan.name)):
        start_daemon(module_argv("api.server", plan.name), server.is_listening, f"the API of lab {plan.name}")


def _run_ip_batch_unchecked(namespace: str, lines: Iterable[str]) -> None:
    """Run `ip` commands that create devices or routes. Errors are ignored, because those may exist already.

    If a command has failed for another reason, the next step of the setup fails too.
    """
    run_unchecked(["ip", "-netns", namespace, "-force", "-batch", "-"], "\n".join([*lines, ""]))


def _run_ip_batch(namespace: str, lines: Iterable[str]) -> None:
    run(["ip", "-netns", namespace, "-batch", "-"], "\n".join([*lines, ""]))
