"""The API of a fictional provider.

``GET /addresses/ADDRESS`` returns the name of the host that holds a floating address.
``PUT /addresses/ADDRESS/HOST`` starts to move the address to that host.
"""

from holdfast.testing.lab.api.cloud import Cloud, Refusal, Request, Response

STATUS = {
    Refusal.UNAUTHORIZED: 401,
    Refusal.NOT_FOUND: 404,
    Refusal.INVALID: 422,
    Refusal.LOCKED: 409,
    Refusal.LIMITED: 429,
    Refusal.UNAVAILABLE: 503,
}


def handle_request(cloud: Cloud, request: Request) -> Response:
    """Answer a request to the API."""
    refusal = cloud.admit(request)
    response = refusal or _handle_api(cloud, request)
    return Response(STATUS[response], response.name.lower()) if isinstance(response, Refusal) else response


def _handle_api(cloud: Cloud, request: Request) -> Response | Refusal:
    match request.route:
        case ("GET", "addresses", address) if address in cloud.plan.reserved:
            holder = cloud.holder(address)
            return Response(200, holder.name if holder else "")
        case ("PUT", "addresses", address, host) if address in cloud.plan.reserved:
            machine = next((candidate for candidate in cloud.plan.machines if candidate.name == host), None)
            if machine and cloud.holder(address) == machine and not cloud.is_locked(address):
                # The host holds the address already, so there is nothing to move.
                return Response(200, "there")
            result = cloud.start_move(address, machine)
            return result if isinstance(result, Refusal) else Response(202, "accepted")
        case _:
            return Refusal.NOT_FOUND
