"""Running `holdfast host patch` on a lab cluster."""

import time
import zlib

from holdfast.common.debian import STABLE
from holdfast.features.audit.lists import EXPLOITED_FILE
from tests.support.lab.cluster import LabCluster

RUN_S, GAP_S = 1200.0, 3.0
TRACKER = b"VERSION 1\nCVE-2026-1,,made up for this test\n\nopenssl,0,S  F,99,\n\nopenssl,openssl\n"


def set_up(shop: LabCluster) -> LabCluster:
    shop.holdfast("apply", "-y", timeout_s=RUN_S)
    (shop.folder / STABLE.codename).write_bytes(zlib.compress(TRACKER))
    (shop.folder / EXPLOITED_FILE).write_text('{"vulnerabilities": [{"cveID": "CVE-2026-1"}]}')
    return shop


def patch(shop: LabCluster, *words: str, expect: int = 0) -> str:
    done = shop.holdfast("host", "patch", "-y", "--lists", str(shop.folder), *words, expect=expect, timeout_s=RUN_S)
    print(done.stdout, done.stderr)
    return done.stdout + done.stderr


def suffix() -> str:
    return f"+lab{time.time():.0f}"
