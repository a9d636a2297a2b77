"""Validate the ``announce`` option of the edge."""

from collections.abc import Iterator

from holdfast.model.spec import Layer, Problem, Spec


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse an ``announce`` option that cannot work.

    A provider needs a floating address to move. A command needs one too if there are several edge hosts, because
    each of them would otherwise direct traffic to itself. DNS updates need a second site and a name to update.
    """
    path = ("layers", layer.name, "announce")
    if spec.edge.announce and spec.edge.announce.provider and not spec.edge.vip:
        hint = "set `vip` to the address that you rent"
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
