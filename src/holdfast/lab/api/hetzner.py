"""Simulate Hetzner Cloud's API for Floating IPs, and part of its metadata service."""

from typing import Any

from holdfast.lab.api.cloud import Answer, Cloud, Move, Refusal, Request, id_of, timestamp

PER_HOUR = 3600
LOCATION = {"id": 1, "name": "fsn1", "network_zone": "eu-central"}
ERRORS = {
    Refusal.UNAUTHORIZED: (401, "unauthorized", "unable to authenticate"),
    Refusal.NOT_FOUND: (404, "not_found", "resource not found"),
    Refusal.INVALID: (422, "invalid_input", "invalid input in field 'server'"),
    Refusal.LOCKED: (423, "locked", "there is already an action running for this resource"),
    Refusal.LIMITED: (429, "rate_limit_exceeded", f"limit of {PER_HOUR} requests per hour reached"),
    Refusal.UNAVAILABLE: (503, "unavailable", "service is currently unavailable, please retry"),
}


def answer(cloud: Cloud, request: Request) -> Answer:
    """Answer a request to the API or to the metadata service."""
    if request.route[:4] == ("GET", "hetzner", "v1", "metadata"):
        return _metadata(cloud, request)
    response = cloud.admit(request) or _api(cloud, request)
    if isinstance(response, Refusal):
        status, code, message = ERRORS[response]
        response = Answer(status, {"error": {"code": code, "message": message, "details": None}})
    # The reset is when the whole quota is restored, not when the next request is allowed.
    limit = {
        "Limit": PER_HOUR,
        "Remaining": cloud.remaining,
        "Reset": int(cloud.clock()) + PER_HOUR - cloud.remaining,
    }
    return Answer(response.status, response.body, {f"RateLimit-{name}": str(value) for name, value in limit.items()})


def _metadata(cloud: Cloud, request: Request) -> Answer:
    machine, key = cloud.sender(request), "/".join(request.route[4:])
    if machine is None:
        return Answer(404, "not found")
    metadata = {"hostname": machine.name, "instance-id": str(id_of(machine.name)), "public-ipv4": machine.public}
    metadata[""] = "".join(f"{name}: {value}\n" for name, value in metadata.items())
    return Answer(200, metadata[key]) if key in metadata else Answer(404, "not found")


def _api(cloud: Cloud, request: Request) -> Answer | Refusal:
    addresses = {str(id_of(address)): address for address in cloud.plan.reserved}
    match request.route:
        case ("GET", "v1", "floating_ips"):
            return _page("floating_ips", [_floating_ip(cloud, address) for address in addresses.values()])
        case ("GET", "v1", "floating_ips", number) if number in addresses:
            return Answer(200, {"floating_ip": _floating_ip(cloud, addresses[number])})
        case ("POST", "v1", "floating_ips", number, "actions", "assign") if number in addresses:
            result = cloud.order(addresses[number], cloud.machine(request.body.get("server")))
            return result if isinstance(result, Refusal) else Answer(201, {"action": _action(cloud, result)})
        case ("GET", "v1", "actions"):
            moves = filter(None, map(cloud.move, request.query.get("id", ())))
            return _page("actions", [_action(cloud, move) for move in moves])
        case ("GET", "v1", *_, "actions", number) if move := cloud.move(number):
            return Answer(200, {"action": _action(cloud, move)})
        case _:
            return Refusal.NOT_FOUND


def _page(name: str, entries: list[dict[str, Any]]) -> Answer:
    pagination = {"page": 1, "per_page": 25, "previous_page": None, "next_page": None, "last_page": 1}
    return Answer(200, {name: entries, "meta": {"pagination": pagination | {"total_entries": len(entries)}}})


def _floating_ip(cloud: Cloud, address: str) -> dict[str, Any]:
    holder = cloud.holder(address)
    return {
        "id": id_of(address),
        "name": address,
        "description": None,
        "ip": address,
        "type": "ipv4",
        "server": id_of(holder.name) if holder else None,
        "dns_ptr": [],
        "home_location": LOCATION,
        "blocked": False,
        "protection": {"delete": False},
        "labels": {},
        "created": timestamp(0),
    }


def _action(cloud: Cloud, move: Move) -> dict[str, Any]:
    done = cloud.is_done(move)
    return {
        "id": move.number,
        "command": "assign_floating_ip",
        "status": "success" if done else "running",
        "progress": 100 if done else 0,
        "started": timestamp(move.began_s),
        "finished": timestamp(move.ends_s) if done else None,
        "resources": [
            {"id": id_of(move.machine.name), "type": "server"},
            {"id": id_of(move.address), "type": "floating_ip"},
        ],
        "error": None,
    }
