"""Simulate Hetzner Cloud's API for Floating IPs, and part of its metadata service."""

from typing import Any

from holdfast.testing.lab.api.cloud import Cloud, Move, Refusal, Request, Response, format_timestamp, resource_id

REQUESTS_PER_HOUR = 3600
LOCATION = {"id": 1, "name": "fsn1", "network_zone": "eu-central"}
# The HTTP status, error code and message for each kind of refusal.
ERRORS = {
    Refusal.UNAUTHORIZED: (401, "unauthorized", "unable to authenticate"),
    Refusal.NOT_FOUND: (404, "not_found", "resource not found"),
    Refusal.INVALID: (422, "invalid_input", "invalid input in field 'server'"),
    Refusal.LOCKED: (423, "locked", "there is already an action running for this resource"),
    Refusal.LIMITED: (429, "rate_limit_exceeded", f"limit of {REQUESTS_PER_HOUR} requests per hour reached"),
    Refusal.UNAVAILABLE: (503, "unavailable", "service is currently unavailable, please retry"),
}


def handle_request(cloud: Cloud, request: Request) -> Response:
    """Answer a request to the API or to the metadata service."""
    if request.route[:4] == ("GET", "hetzner", "v1", "metadata"):
        return _handle_metadata(cloud, request)
    refusal = cloud.admit(request)
    response = refusal or _handle_api(cloud, request)
    if isinstance(response, Refusal):
        status, code, message = ERRORS[response]
        response = Response(status, {"error": {"code": code, "message": message, "details": None}})
    # Hetzner's "Reset" header is the time at which the whole quota is restored.
    rate_limit = {
        "Limit": REQUESTS_PER_HOUR,
        "Remaining": cloud.remaining_requests,
        "Reset": int(cloud.clock()) + REQUESTS_PER_HOUR - cloud.remaining_requests,
    }
    return Response(
        response.status, response.body, {f"RateLimit-{name}": str(value) for name, value in rate_limit.items()}
    )


def _handle_metadata(cloud: Cloud, request: Request) -> Response:
    machine, key = cloud.find_sender(request), "/".join(request.route[4:])
    if machine is None:
        return Response(404, "not found")
    metadata = {
        "hostname": machine.name,
        "instance-id": str(resource_id(machine.name)),
        "public-ipv4": machine.public,
    }
    # A request without a key gets all values.
    metadata[""] = "".join(f"{name}: {value}\n" for name, value in metadata.items())
    return Response(200, metadata[key]) if key in metadata else Response(404, "not found")


def _handle_api(cloud: Cloud, request: Request) -> Response | Refusal:
    addresses_by_id = {str(resource_id(address)): address for address in cloud.plan.reserved}
    match request.route:
        case ("GET", "v1", "floating_ips"):
            return _paginated_response(
                "floating_ips", [_floating_ip_json(cloud, address) for address in addresses_by_id.values()]
            )
        case ("GET", "v1", "floating_ips", ip_id) if ip_id in addresses_by_id:
            return Response(200, {"floating_ip": _floating_ip_json(cloud, addresses_by_id[ip_id])})
        case ("POST", "v1", "floating_ips", ip_id, "actions", "assign") if ip_id in addresses_by_id:
            result = cloud.start_move(addresses_by_id[ip_id], cloud.find_machine(request.body.get("server")))
            return result if isinstance(result, Refusal) else Response(201, {"action": _action_json(cloud, result)})
        case ("GET", "v1", "actions"):
            moves = filter(None, map(cloud.find_move, request.query.get("id", ())))
            return _paginated_response("actions", [_action_json(cloud, move) for move in moves])
        case ("GET", "v1", *_, "actions", action_id) if move := cloud.find_move(action_id):
            return Response(200, {"action": _action_json(cloud, move)})
        case _:
            return Refusal.NOT_FOUND


def _paginated_response(name: str, entries: list[dict[str, Any]]) -> Response:
    pagination = {"page": 1, "per_page": 25, "previous_page": None, "next_page": None, "last_page": 1}
    return Response(200, {name: entries, "meta": {"pagination": pagination | {"total_entries": len(entries)}}})


def _floating_ip_json(cloud: Cloud, address: str) -> dict[str, Any]:
    holder = cloud.holder(address)
    return {
        "id": resource_id(address),
        "name": address,
        "description": None,
        "ip": address,
        "type": "ipv4",
        "server": resource_id(holder.name) if holder else None,
        "dns_ptr": [],
        "home_location": LOCATION,
        "blocked": False,
        "protection": {"delete": False},
        "labels": {},
        "created": format_timestamp(0),
    }


def _action_json(cloud: Cloud, move: Move) -> dict[str, Any]:
    is_done = cloud.is_done(move)
    return {
        "id": move.number,
        "command": "assign_floating_ip",
        "status": "success" if is_done else "running",
        "progress": 100 if is_done else 0,
        "started": format_timestamp(move.began_s),
        "finished": format_timestamp(move.ends_s) if is_done else None,
        "resources": [
            {"id": resource_id(move.machine.name), "type": "server"},
            {"id": resource_id(move.address), "type": "floating_ip"},
        ],
        "error": None,
    }
