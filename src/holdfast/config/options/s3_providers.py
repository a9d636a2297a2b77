"""What the endpoint of an object storage says about its region, and about how it wants buckets to be addressed."""

import re
from typing import Literal, NamedTuple

# Where a request names its bucket: in the host name (BUCKET.ENDPOINT/KEY), or in the path (ENDPOINT/BUCKET/KEY).
Style = Literal["host", "path"]
# Storages without regions accept this one.
DEFAULT_REGION = "us-east-1"


class Provider(NamedTuple):
    """The ``styles`` that a storage accepts, the preferred one first, and its ``region``; "" if that is unknown."""

    name: str
    styles: tuple[Style, ...]
    region: str = ""


AWS = Provider("AWS", ("host", "path"))
# The patterns of endpoints. A pattern's group is the region.
_PROVIDERS = {
    r"(?:.+\.)?s3[.-](?:.+?[.-])??([a-z]{2}(?:-[a-z]+)+-\d+)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?": AWS,
    r"s3(?:-external-1|-accelerate(?:\.dualstack)?)?\.amazonaws\.com": AWS,
    r"(?:s3\.)?(oss-[a-z0-9-]+?)(?:-internal)?\.aliyuncs\.com": Provider("Alibaba OSS", ("host",)),
    r"obs\.([a-z0-9-]+)\.myhuaweicloud\.(?:com|eu)": Provider("Huawei OBS", ("host",)),
    r"cos\.([a-z0-9-]+)\.myqcloud\.com": Provider("Tencent COS", ("host",)),
    r".+\.r2\.cloudflarestorage\.com": Provider("Cloudflare R2", ("path", "host"), "auto"),
    r"s3\.([a-z0-9-]+)\.backblazeb2\.com": Provider("Backblaze B2", ("path", "host")),
    r"([a-z0-9]+)\.your-objectstorage\.com": Provider("Hetzner", ("path", "host")),
}
# A self-hosted storage, such as MinIO, usually has no DNS name for each bucket.
OTHER = Provider("this storage", ("path", "host"))


def find_provider(hostname: str) -> Provider:
    """Return the provider whose endpoint is ``hostname``, with that endpoint's region; `OTHER` if it is unknown."""
    for pattern, provider in _PROVIDERS.items():
        if match := re.fullmatch(pattern, hostname.lower().removesuffix(".")):
            return provider._replace(region=match[1]) if match.groups() else provider
    return OTHER
