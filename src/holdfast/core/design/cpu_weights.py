"""Give proxies, databases and elections the processor before applications, and background work after them.

Once any unit has a ``CPUWeight``, the kernel divides the processors among units by their weights alone, and ``Nice``
counts only inside a unit. So each unit's ``Nice`` is turned into a weight too.
"""

import re
from collections.abc import Iterator

from holdfast.core.contract.component import Component
from holdfast.core.contract.parts import File, Part, Unit
from holdfast.core.contract.templates import MANAGED_HEADER

# Applications keep systemd's default. A weight matters only while the processors are busy.
DEFAULT_WEIGHT, FOREMOST_WEIGHT = 100, 1000
# Metrics and patching must get on beside a busy database. The upper limit is systemd's.
MIN_WEIGHT, MAX_WEIGHT = 25, 10000
# The kernel's ratio between the shares of two adjacent nice values.
NICE_STEP = 1.25
_UNIT_FOLDER = "/etc/systemd/system"
_SERVICE_FILE = re.compile(rf"{_UNIT_FOLDER}/([^/]+\.service)(\.d/[^/]+)?")


def build_weights(engine: Component, parts: tuple[Part, ...]) -> Iterator[File]:
    """Yield a drop-in for each of a member's services that needs a weight and sets none itself.

    These files restart nothing: systemd applies a weight when it reloads its settings.
    """
    running = {part.name for part in parts if isinstance(part, Unit) and part.running}
    texts = {name: "" for name in running if name.endswith(".service")}
    for part in parts:
        if isinstance(part, File) and (match := _SERVICE_FILE.fullmatch(part.path)):
            texts[match[1]] = texts.get(match[1], "") + part.content
    serves_applications = engine.vital and not engine.system and engine.kind != "app"
    used_templates = {_template_of(name) for name in running}
    for name in sorted(texts.keys() - used_templates):
        text = texts[name] + texts.get(_template_of(name), "")
        # Other services are jobs. A template's instances are started on demand, as by a socket.
        is_server = name in running or "@." in name
        weight = _choose_weight(text, is_foremost=serves_applications and is_server)
        if weight != DEFAULT_WEIGHT:
            yield _build_drop_in(name, weight, has_slice="\nSlice=" in text)


def _template_of(name: str) -> str:
    """Return the template of an instance such as patroni@news.service; "" for any other unit."""
    match = re.fullmatch(r"(.+@).+\.service", name)
    return f"{match[1]}.service" if match else ""


def _choose_weight(unit_text: str, is_foremost: bool) -> int:
    if re.search(r"(?m)^CPUWeight=", unit_text):
        return DEFAULT_WEIGHT
    match = re.search(r"(?m)^Nice=(-?\d+)$", unit_text)
    nice = int(match[1]) if match else 0
    base = FOREMOST_WEIGHT if nice < 0 or (is_foremost and nice == 0) else DEFAULT_WEIGHT
    return max(MIN_WEIGHT, min(MAX_WEIGHT, round(base / NICE_STEP**nice)))


def _build_drop_in(service: str, weight: int, has_slice: bool) -> File:
    """Return the file that sets a service's weight.

    By default, systemd puts a template's instances into a slice, and only that competes with other services.
    """
    unit, section = service, "[Service]"
    if _template_of(service) and not has_slice:
        # A running instance cannot leave the slice.
        escaped_prefix = service.partition("@")[0].replace("-", r"\x2d")
        unit, section = f"system-{escaped_prefix}.slice", "[Slice]"
    elif "@" in service and not has_slice:
        section += "\nSlice=system.slice"
    return File(f"{_UNIT_FOLDER}/{unit}.d/cpu.conf", f"{MANAGED_HEADER}{section}\nCPUWeight={weight}\n")
