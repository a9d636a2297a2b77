"""The options for the resources that an application uses on its hosts: a port, and memory."""

from typing import Annotated

from pydantic import AfterValidator, Field, PlainValidator

from holdfast.model.fields import URL_PATH, FieldError, check_url_path, size_schema, size_validator
from holdfast.model.services import TCP_HEALTH, ServiceOptions

_MEMORY_UNITS = {"m": 2**20, "g": 2**30}
# The lowest allowed limit. Podman and its helper processes count towards the limit, and need memory themselves.
_MEMORY_MIN = "64m"


def _parse_bytes(size: str) -> int:
    return int(size[:-1]) * _MEMORY_UNITS[size[-1]] if size else 0


def _check_memory_limit(size: str) -> str:
    if _parse_bytes(size) < _parse_bytes(_MEMORY_MIN):
        raise FieldError(f"must be {_MEMORY_MIN} or more", "leave it out for no limit")
    return size


def _check_health(value: str) -> str:
    return value if value == TCP_HEALTH else check_url_path(value)


MemoryLimit = Annotated[
    str,
    PlainValidator(size_validator("512m", tuple(_MEMORY_UNITS))),
    AfterValidator(_check_memory_limit),
    size_schema(*_MEMORY_UNITS),
]
HealthCheck = Annotated[
    str, AfterValidator(_check_health), Field(json_schema_extra={"pattern": f"^({URL_PATH}|{TCP_HEALTH})?$"})
]


class ResourceOptions(ServiceOptions):
    """Options for an application's memory, and for the host port that is forwarded to its container."""

    host_port: int | None = Field(
        default=None,
        ge=1024,
        le=65535,
        description="Port on the hosts that is forwarded to an image's `port`. It has the same default as `port`.",
    )
    memory_limit: MemoryLimit = Field(
        default="",
        description="Memory that the web server, workers and jobs may use together on each host, such as 512m or 2g. "
        "Beyond it, the kernel kills their largest process. Databases and caches leave this much free.",
    )

    def memory_bytes(self, _host: str) -> int:
        """Return ``memory_limit`` in bytes; 0 if there is no limit."""
        return _parse_bytes(self.memory_limit)

    def memory_percent(self, _host: str) -> int:
        """Return the application's percentage of a host's memory, or 0 if ``memory_limit`` sets a fixed amount.

        Only PHP is actually limited to this percentage. For other programs, that much memory is merely left free.
        """
        return 0 if self.memory_limit else 25
