"""Validate the ``announce`` option of the edge."""

from collections.abc import Iterator

from holdfast.config.spec import Layer, Problem, Spec


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse an ``announce`` option that cannot work.

    ``announce`` directs visitors to a host in one of three ways:

    - ``provider`` calls a hosting provider's API. It needs a floating address (``vip``) to move.
    - ``command`` runs the user's command. With several edge hosts it needs a floating address too, because each host
      would otherwise direct traffic to itself.
    - ``dns`` updates a name server. It needs a second site and a domain name to update.
    """
    path = ("layers", layer.name, "announce")
    if spec.edge.announce and spec.edge.announce.provider and not spec.edge.vip:
        hint = "set `vip` to the floating address that you rent from the provider"
        yield Problem((*path, "provider"), "the provider has no address to move", hint)
    elif spec.edge.moved_by_provider:
        if len(layer.hosts) > 1 and not spec.edge.vip:
            message = f"without `vip`, {' and '.join(layer.hosts)} would each direct traffic to themselves"
            hint = "set `vip`, so that only the host that holds it runs the command"
            yield Problem(path, message, hint, on_key=True)
    elif not spec.sites:
        yield Problem((*path, "dns"), "`dns` needs a second site to direct traffic to", "use `command` instead")
    elif not spec.domains:
        yield Problem((*path, "dns"), "`dns` has no name to update", "set the application's `domains`")
