"""The lab for the cases of the diagnosis benchmark: a shop on PostgreSQL, a PHP site on MariaDB, and customers."""

import asyncio
import json
import ssl
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from threading import Event, Thread
from uuid import uuid4

from benchmarks.plan import HOLDFAST, ROOT, CommandError, run
from holdfast.core import opening
from holdfast.core.contract.probes import Output

SHOP_DOMAIN, ALBUM_DOMAIN = "shop.test", "album.test"
ALBUM_SOURCE = ROOT / "tests" / "data" / "hosted"
SPEC = f"""\
name: cases
hosts: {{a: 10.78.4.11, b: 10.78.4.12, c: 10.78.4.13}}
layers:
  edge: {{vip: 10.78.4.100}}
  app: {{source: shop, command: python3 -m shop, packages: [PACKAGES], database: database, domains: [{SHOP_DOMAIN}]}}
  album: {{kind: app, source: hosted, php: ., files: [uploads], database: mariadb, domains: [{ALBUM_DOMAIN}]}}
  uploads: {{kind: files}}
  database: {{}}
  mariadb: {{kind: database, engine: galera}}
  cache: {{}}
"""
# The domain, path and body of each kind of request. Each kind is sent twice a second, however slow the answers are.
REQUESTS = (
    (SHOP_DOMAIN, "/api/products", None),
    (SHOP_DOMAIN, "/api/orders?limit=5", None),
    (SHOP_DOMAIN, "/api/orders", json.dumps({"items": [{"product_id": 1, "quantity": 1}], "customer": "Ann"})),
    (ALBUM_DOMAIN, "/", None),
    (ALBUM_DOMAIN, "/order", ""),
)
REQUEST_INTERVAL_S, REQUEST_TIMEOUT_S = 0.5, 10.0
FAULT_UNIT = "benchmark-fault.service"


def wait_until(condition: Callable[[], object], description: str, timeout_s: float = 30.0) -> object:
    """Wait until ``condition`` returns a true value, and return it. Raises CommandError after ``timeout_s``."""
    deadline_s = time.monotonic() + timeout_s
    while not (value := condition()):
        if time.monotonic() > deadline_s:
            raise CommandError(f"waited {timeout_s:g} s in vain until {description}")
        time.sleep(0.5)
    return value


class Lab:
    """A running lab with the layers of `SPEC`. Raises CommandError for any other cluster, as cases damage data."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._file = folder, folder / "cluster.yaml"
        self.design = opening.open_design(self._file)
        if not opening.is_lab(self._file) or opening.addresses_outside_lab(self._file, self.design.spec):
            raise CommandError(f"{self._file} is not a lab, and this benchmark damages data")
        self._tls = ssl.create_default_context(cafile=opening.authority_file(self._file))

    def holdfast(self, *arguments: str) -> None:
        """Run one of Holdfast's commands without its confirmation. Raises CommandError."""
        run([*HOLDFAST, *arguments, "--yes"], self.folder)

    def find_leader(self, layer: str) -> str:
        """Return the host that takes the writes of a database layer."""
        members = self.design.members_of(self.design.member_name_for(layer))
        readings = asyncio.run(opening.cluster_of(self._file, self.design).observe(members))
        if hosts := opening.find_leader_hosts(self.design, layer, readings):
            return hosts[0]
        raise CommandError(f"layer {layer} has no leader")

    def try_run(self, host: str, *argv: str, stdin: str = "") -> Output:
        """Run a command as root on a host."""

        async def run_on_host() -> Output:
            address = opening.address_of(self._file, self.design.spec, host)
            async with opening.closing_wire(await opening.connect(address)) as wire:
                return await wire.run(argv, stdin.encode())

        return asyncio.run(run_on_host())

    def run(self, host: str, *argv: str, stdin: str = "") -> str:
        """Run a command as root on a host, and return its output. Raises CommandError."""
        output = self.try_run(host, *argv, stdin=stdin)
        if output.exit_code:
            raise CommandError(f"{host}: {argv[0]} failed: {output.stderr.strip()}")
        return output.stdout.strip()

    @contextmanager
    def running(self, host: str, application: str, *argv: str) -> Iterator[None]:
        """Keep a program running on a host, with the environment and thus the database login of an application."""
        properties = (f"--property=EnvironmentFile=/etc/holdfast/{application}.env", "--property=RuntimeMaxSec=300")
        options = ("--collect", "--expand-environment=no", f"--unit={FAULT_UNIT}", *properties)
        self.run(host, "systemd-run", *options, *argv)
        try:
            yield
        finally:
            self.try_run(host, "systemctl", "stop", FAULT_UNIT)

    def has_printed(self, host: str, pattern: str) -> bool:
        """Return whether the program of `running` has recently printed a line that matches ``pattern``."""
        journal = ("journalctl", "--quiet", "--since=-10s", f"--unit={FAULT_UNIT}", f"--grep={pattern}")
        return bool(self.try_run(host, *journal).stdout)

    def request(self, domain: str, path: str, body: str | None = None) -> int:
        """Send a customer's request, and return its status; 0 if there is no answer in time."""
        headers = {"Host": domain, "Idempotency-Key": uuid4().hex, "Content-Type": "application/json"}
        address = str(self.design.spec.edge.vip)
        with closing(HTTPSConnection(address, timeout=REQUEST_TIMEOUT_S, context=self._tls)) as connection:
            try:
                connection.request("GET" if body is None else "POST", path, body, headers)
                response = connection.getresponse()
                response.read()
            except (OSError, HTTPException):
                return 0
        return response.status

    @contextmanager
    def customers(self) -> Iterator[list[int]]:
        """Send `REQUESTS` while the block runs. Yields the list to which the status of each answer is appended."""
        statuses, stop = list[int](), Event()

        def send(domain: str, path: str, body: str | None) -> None:
            statuses.append(self.request(domain, path, body))

        def send_all() -> None:
            while not stop.wait(REQUEST_INTERVAL_S):
                for request in REQUESTS:
                    Thread(target=send, args=request, daemon=True).start()

        wait_until(lambda: self.request(ALBUM_DOMAIN, "/install", "") == 200, "the album has its table")
        Thread(target=send_all, daemon=True).start()
        try:
            yield statuses
        finally:
            stop.set()


def describe_failures(statuses: list[int]) -> str:
    """Summarize the statuses that customers got, such as "7 of 90 failed (500: 5, no answer: 2)"."""
    failures = Counter(status or "no answer" for status in statuses if not 200 <= status < 400)
    details = ", ".join(f"{status}: {count}" for status, count in failures.most_common())
    return f"{failures.total()} of {len(statuses)} failed" + (f" ({details})" if details else "")
