"""Simulate DigitalOcean's API for Reserved IPs, and part of its metadata service."""

from ipaddress import IPv4Address
from typing import Any

from holdfast.testing.lab.api.cloud import Cloud, Move, Refusal, Request, Response, format_timestamp, resource_id
from holdfast.testing.lab.topology import anchor_address

REQUESTS_PER_HOUR = 5000
REGION = {"name": "Frankfurt 1", "slug": "fra1", "available": True}
# The HTTP status, error code and message for each kind of refusal.
ERRORS = {
    Refusal.UNAUTHORIZED: (401, "unauthorized", "Unable to authenticate you."),
    Refusal.NOT_FOUND: (404, "not_found", "The resource you requested could not be found."),
    Refusal.INVALID: (422, "unprocessable_entity", "The request names no action or no Droplet."),
    Refusal.LOCKED: (422, "unprocessable_entity", "The reserved IP already has a pending event."),
    Refusal.LIMITED: (429, "too_many_requests", "API Rate limit exceeded."),
    Refusal.UNAVAILABLE: (500, "server_error", "Unexpected server-side error"),
}


def handle_request(cloud: Cloud, request: Request) -> Response:
    """Answer a request to the API or to the metadata service."""
    if request.route[:3] == ("GET", "metadata", "v1"):
        return _handle_metadata(cloud, request)
    refusal = cloud.admit(request)
    response = refusal or _handle_api(cloud, request)
    if isinstance(response, Refusal):
        status, code, message = ERRORS[response]
        response = Response(status, {"id": code, "message": message})
    # DigitalOcean's "reset" header is the time at which the oldest request stops counting against the quota.
    rate_limit = {"limit": REQUESTS_PER_HOUR, "remaining": cloud.remaining_requests, "reset": int(cloud.clock()) + 1}
    return Response(
        response.status, response.body, {f"ratelimit-{name}": str(value) for name, value in rate_limit.items()}
    )


def _handle_metadata(cloud: Cloud, request: Request) -> Response:
    machine, key = cloud.find_sender(request), "/".join(request.route[3:])
    if machine is None:
        return Response(404, "not found")
    held_addresses = [reserved_ip for reserved_ip in cloud.plan.reserved if cloud.holder(reserved_ip) == machine]
    metadata = {
        "id": str(resource_id(machine.name)),
        "hostname": machine.name,
        "interfaces/public/0/ipv4/address": machine.public,
        "interfaces/public/0/anchor_ipv4/address": anchor_address(cloud.plan, machine),
        "interfaces/private/0/ipv4/address": machine.address,
        "reserved_ip/ipv4/active": "true" if held_addresses else "false",
    }
    if held_addresses:
        metadata["reserved_ip/ipv4/ip_address"] = held_addresses[0]
    return Response(200, metadata[key]) if key in metadata else Response(404, "not found")


def _handle_api(cloud: Cloud, request: Request) -> Response | Refusal:
    addresses = cloud.plan.reserved
    match request.route:
        case ("GET", "v2", "reserved_ips"):
            entries = [_reserved_ip_json(cloud, reserved_ip) for reserved_ip in addresses]
            return Response(200, {"reserved_ips": entries, "links": {}, "meta": {"total": len(entries)}})
        case ("GET", "v2", "reserved_ips", address) if address in addresses:
            return Response(200, {"reserved_ip": _reserved_ip_json(cloud, address)})
        case ("POST", "v2", "reserved_ips", address, "actions") if address in addresses:
            droplet_id = request.body.get("droplet_id") if request.body.get("type") == "assign" else None
            result = cloud.start_move(address, cloud.find_machine(droplet_id))
            return result if isinstance(result, Refusal) else Response(201, {"action": _action_json(cloud, result)})
        case ("GET", "v2", *_, "actions", action_id) if move := cloud.find_move(action_id):
            return Response(200, {"action": _action_json(cloud, move)})
        case _:
            return Refusal.NOT_FOUND


def _reserved_ip_json(cloud: Cloud, address: str) -> dict[str, Any]:
    holder = cloud.holder(address)
    droplet = {"id": resource_id(holder.name), "name": holder.name, "region": REGION} if holder else None
    return {"ip": address, "region": REGION, "droplet": droplet, "locked": cloud.is_locked(address)}


def _action_json(cloud: Cloud, move: Move) -> dict[str, Any]:
    is_done = cloud.is_done(move)
    return {
        "id": move.number,
        "status": "completed" if is_done else "in-progress",
        "type": "assign_ip",
        "started_at": format_timestamp(move.began_s),
        "completed_at": format_timestamp(move.ends_s) if is_done else None,
        "resource_id": int(IPv4Address(move.address)),
        "resource_type": "reserved_ip",
        "region": REGION,
        "region_slug": REGION["slug"],
    }
