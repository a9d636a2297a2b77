"""Anonymous WordPress pages from a cluster with the page cache, and from one plain server without a cache."""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from benchmarks import price
from benchmarks.plan import CommandError, machines_for
from benchmarks.sizes.cluster import Operations
from benchmarks.sizes.results import Result

# Shorter than the measurement, which so includes the renewals.
LIFETIME_S = 5
VISITORS, WARM_S, BUSY_S, PAGES = 8, 3, 15, 1000
WITHOUT_SHOP = re.sub(r"^  (shop|database|cache):.*\n(    .*\n)*", "", price.SPEC, flags=re.MULTILINE)
SPEC = WITHOUT_SHOP.replace("php: .,", f"php: ., page_cache_s: {LIFETIME_S},")


def pages_per_second(address: str, duration_s: float) -> float:
    """Let all visitors read the home page as fast as they can. Raises CommandError for a wrong answer."""
    begun_s = time.monotonic()

    def visit(_number: int) -> int:
        visitor, count = price.Visitor(address, "blog.example.org"), 0
        with closing(visitor.connection):
            while time.monotonic() < begun_s + duration_s:
                if b"</html>" not in visitor.ask("/", Accept="text/html"):
                    raise CommandError(f"{address} sent an incomplete page")
                count += 1
        return count

    with ThreadPoolExecutor(VISITORS) as pool:
        return sum(pool.map(visit, range(VISITORS))) / (time.monotonic() - begun_s)


def time_pages(result: Result) -> None:
    """Record the time that each side takes for `PAGES` pages."""
    rates = []
    for address in (price.VIP, price.PLAIN):
        pages_per_second(address, WARM_S)
        rates.append(pages_per_second(address, BUSY_S))
    result.seconds, result.plain_s = (PAGES / rate for rate in rates)
    result.plain_tool, result.data = "one server", f"{PAGES:,} pages"


@contextmanager
def operations(_scale: float) -> Iterator[Operations]:
    """Make the cluster and the plain server, and yield the only operation."""
    with machines_for(SPEC, price.WORDPRESS) as folder:
        price.set_up(folder, ("blog",))
        yield {"anonymous-pages": time_pages}
