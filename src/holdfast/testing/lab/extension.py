"""Every command keeps a lab apart from real servers and services."""

from functools import partial
from pathlib import Path

from holdfast.common.errors import UsageError
from holdfast.config.sources.named_paths import read_named_file
from holdfast.config.spec import Spec
from holdfast.core.extensions import Extension
from holdfast.testing.lab.exits import find_lab_exits
from holdfast.testing.lab.owner import uses_public_addresses
from holdfast.testing.lab.topology import OUTSIDE_ADDRESS


def refuse_outside_services(file: Path, spec: Spec) -> None:
    """Raise UsageError if the machines of a lab would use an external service, such as off-site storage."""
    if violations := tuple(find_lab_exits(spec, partial(read_named_file, file.resolve().parent), OUTSIDE_ADDRESS)):
        raise UsageError(
            f"{file}: in a lab, {', and '.join(violations)}: remove that from the file, "
            "or work on a copy made by holdfast lab copy. "
            "If the file is now meant for real servers, first run holdfast lab down"
        )


extension = Extension(check_lab=refuse_outside_services, lab_uses_public_addresses=uses_public_addresses)
