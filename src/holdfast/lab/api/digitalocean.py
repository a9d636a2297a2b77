"""Simulate DigitalOcean's API for Reserved IPs, and part of its metadata service."""

from ipaddress import IPv4Address
from typing import Any

from holdfast.lab.api.cloud import Answer, Cloud, Move, Refusal, Request, id_of, timestamp
from holdfast.lab.topology import anchor

PER_HOUR = 5000
REGION = {"name": "Frankfurt 1", "slug": "fra1", "available": True}
ERRORS = {
    Refusal.UNAUTHORIZED: (401, "unauthorized", "Unable to authenticate you."),
    Refusal.NOT_FOUND: (404, "not_found", "The resource you requested could not be found."),
    Refusal.INVALID: (422, "unprocessable_entity", "The request names no action or no Droplet."),
    Refusal.LOCKED: (422, "unprocessable_entity", "The reserved IP already has a pending event."),
    Refusal.LIMITED: (429, "too_many_requests", "API Rate limit exceeded."),
    Refusal.UNAVAILABLE: (500, "server_error", "Unexpected server-side error"),
}


def answer(cloud: Cloud, request: Request) -> Answer:
    """Answer a request to the API or to the metadata service."""
    if request.route[:3] == ("GET", "metadata", "v1"):
        return _metadata(cloud, request)
    response = cloud.admit(request) or _api(cloud, request)
    if isinstance(response, Refusal):
        status, code, message = ERRORS[response]
        response = Answer(status, {"id": code, "message": message})
    # The reset is when the oldest request no longer counts.
    limit = {"limit": PER_HOUR, "remaining": cloud.remaining, "reset": int(cloud.clock()) + 1}
    return Answer(response.status, response.body, {f"ratelimit-{name}": str(value) for name, value in limit.items()})


def _metadata(cloud: Cloud, request: Request) -> Answer:
    machine, key = cloud.sender(request), "/".join(request.route[3:])
    if machine is None:
        return Answer(404, "not found")
    held_addresses = [reserved_ip for reserved_ip in cloud.plan.reserved if cloud.holder(reserved_ip) == machine]
    metadata = {
        "id": str(id_of(machine.name)),
        "hostname": machine.name,
        "interfaces/public/0/ipv4/address": machine.public,
        "interfaces/public/0/anchor_ipv4/address": anchor(cloud.plan, machine),
        "interfaces/private/0/ipv4/address": machine.address,
        "reserved_ip/ipv4/active": "true" if held_addresses else "false",
    } | ({"reserved_ip/ipv4/ip_address": held_addresses[0]} if held_addresses else {})
    return Answer(200, metadata[key]) if key in metadata else Answer(404, "not found")


def _api(cloud: Cloud, request: Request) -> Answer | Refusal:
    addresses = cloud.plan.reserved
    match request.route:
        case ("GET", "v2", "reserved_ips"):
            entries = [_reserved_ip(cloud, reserved_ip) for reserved_ip in addresses]
            return Answer(200, {"reserved_ips": entries, "links": {}, "meta": {"total": len(entries)}})
        case ("GET", "v2", "reserved_ips", address) if address in addresses:
            return Answer(200, {"reserved_ip": _reserved_ip(cloud, address)})
        case ("POST", "v2", "reserved_ips", address, "actions") if address in addresses:
            droplet = request.body.get("droplet_id") if request.body.get("type") == "assign" else None
            result = cloud.order(address, cloud.machine(droplet))
            return result if isinstance(result, Refusal) else Answer(201, {"action": _action(cloud, result)})
        case ("GET", "v2", *_, "actions", number) if move := cloud.move(number):
            return Answer(200, {"action": _action(cloud, move)})
        case _:
            return Refusal.NOT_FOUND


def _reserved_ip(cloud: Cloud, address: str) -> dict[str, Any]:
    holder = cloud.holder(address)
    droplet = {"id": id_of(holder.name), "name": holder.name, "region": REGION} if holder else None
    return {"ip": address, "region": REGION, "droplet": droplet, "locked": cloud.is_locked(address)}


def _action(cloud: Cloud, move: Move) -> dict[str, Any]:
    done = cloud.is_done(move)
    return {
        "id": move.number,
        "status": "completed" if done else "in-progress",
        "type": "assign_ip",
        "started_at": timestamp(move.began_s),
        "completed_at": timestamp(move.ends_s) if done else None,
        "resource_id": int(IPv4Address(move.address)),
        "resource_type": "reserved_ip",
        "region": REGION,
        "region_slug": REGION["slug"],
    }
