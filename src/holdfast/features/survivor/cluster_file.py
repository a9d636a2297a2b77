"""Rewrite a cluster file so that one host can continue alone after all other hosts were lost."""

from io import StringIO
from typing import Any

from holdfast.config.cache_per_app import layers_as_written
from holdfast.config.options.promises import Durability
from holdfast.config.options.storage import offsite_folder_of
from holdfast.config.spec import Spec
from holdfast.config.yaml_editor import yaml_editor
from holdfast.core.registry import registry


def rewrite_for_survivor(text: str, spec: Spec, survivor: str, next_site_number: int) -> str:
    """Return the cluster file ``text``, rewritten to run everything on ``survivor``. Comments are kept.

    ``spec`` is the parsed form of ``text``.

    If there are off-site backups, the file gets the site number ``next_site_number``, so that new backups go to a new
    off-site folder. The lost hosts may still be running somewhere. If they shared the off-site folder with the
    survivor, both sides would archive different data under the same names.
    """
    yaml = yaml_editor()
    document = yaml.load(text)
    for name in set(document["hosts"]) - {survivor}:
        del document["hosts"][name]
    # State the network explicitly, because the tunnel addresses are derived from it. The default network depends on
    # the hosts and the site number, and both change here.
    document["network"] = str(spec.network)
    if offsite_folder_of(spec):
        document["site_number"] = next_site_number
        document.pop("standby_number", None)
    if spec.promises.durability is Durability.PROTECTION and "promises.durability" not in spec.implied:
        # With this durability, commits would wait for ever for a second server.
        document["promises"]["durability"] = Durability.AVAILABILITY.value
    for name, options in document["layers"].items():
        if not options:
            continue
        layer = layers_as_written(spec.layers)[name]
        for key in ("hosts", *registry()[layer.engine].rules.dropped_on_survivor):
            options.pop(key, None)
        if layer.kind == "backup" and options.get("to"):
            _move_repositories(options["to"], survivor)
    output = StringIO()
    yaml.dump(document, output)
    return output.getvalue()


def _move_repositories(destinations: list[dict[str, Any]], survivor: str) -> None:
    """Replace the backup repositories on the cluster's hosts with a single repository on the survivor."""
    positions = [position for position, destination in enumerate(destinations) if destination.get("hosts")]
    for position in reversed(positions[1:]):
        del destinations[position]
    if positions:
        destinations[positions[0]]["hosts"] = [survivor]
