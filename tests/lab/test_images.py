"""Gitea, Node-RED and WordPress run from images, unchanged, and keep their data through whatever happens to them.

The images are imitations made of the real programs: see `tests/support/lab/product_images.py`. With
`HOLDFAST_KEEP_LAB`, the tests can run one at a time.
"""

import json
import os
import re
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

import pytest

from holdfast.host.waiting import retry_call, wait_until
from tests.support.cpu_steal import LossError
from tests.support.lab.cluster import KEPT_LAB, LabCluster, own_cluster
from tests.support.lab.images import PORT, registry
from tests.support.lab.intruder import reaches
from tests.support.lab.measurements import Measured
from tests.support.lab.product_images import NAME_FILE, NODE_IMAGE, image_storage
from tests.support.lab.products import EdgeHandler, Gitea, NodeRed, Product, WordPress

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

GATEWAY = "10.80.88.1"
REGISTRY = f"{GATEWAY}:{PORT}"
SPEC = """\
name: images
hosts: {a: 10.80.88.11, b: 10.80.88.12, c: 10.80.88.13}
layers:
  edge: {vip: 10.80.88.100}
  git:
    kind: app
    image: registry.example.org/gitea:1
    installed: true
    domains: [git.example.org]
    port: 3000
    health: /api/healthz
    single: true
    volumes: {/data: shared}
    database: database
    database_tls: false
    environment: {
      GITEA__database__DB_TYPE: postgres, GITEA__database__HOST: "@@DB_HOST@@:@@DB_PORT@@",
      GITEA__database__NAME: "@@DB_NAME@@", GITEA__database__USER: "@@DB_USER@@",
      GITEA__database__PASSWD: "@@DB_PASSWORD@@", GITEA__security__INSTALL_LOCK: true,
      GITEA__server__ROOT_URL: "https://git.example.org/", TZ: UTC}
  flows:
    kind: app
    image: registry.example.org/node-red:1
    installed: true
    domains: [flows.example.org]
    port: 1880
    health: /
    single: true
    volumes: {/data: shared}
    database: none
    environment: {TZ: UTC}
  blog:
    kind: app
    image: registry.example.org/wordpress:1
    installed: true
    domains: [blog.example.org]
    port: 80
    health: /wp-includes/images/blank.gif
    volumes: {/var/www/html: temporary, /var/www/html/wp-content: shared}
    secrets: [WORDPRESS_AUTH_KEY, WORDPRESS_SECURE_AUTH_KEY, WORDPRESS_LOGGED_IN_KEY, WORDPRESS_NONCE_KEY,
      WORDPRESS_AUTH_SALT, WORDPRESS_SECURE_AUTH_SALT, WORDPRESS_LOGGED_IN_SALT, WORDPRESS_NONCE_SALT]
    database: mariadb
    database_tls: false
    environment: {
      WORDPRESS_DB_HOST: "@@DB_HOST@@:@@DB_PORT@@", WORDPRESS_DB_NAME: "@@DB_NAME@@",
      WORDPRESS_DB_USER: "@@DB_USER@@", WORDPRESS_DB_PASSWORD: "@@DB_PASSWORD@@", TZ: UTC}
  database: {}
  mariadb: {kind: database, engine: galera}
  files: {}
  backup: {}
""".replace("registry.example.org", REGISTRY)
COUNTER = """\
  app: {source: counter, image: Containerfile, domains: [counter.example.org], database: none, cache_tls: false}
  cache: {}
"""
MAX_LINES, STARTED_WITHIN_S = 15, 15.0
# Ends of waits, not promises.
COMMAND_TIMEOUT_S, RECOVERY_TIMEOUT_S = 1200.0, 240.0
REQUEST_ERRORS = (OSError, HTTPException)
# For each process in one of the images: the image's name, the variable TZ, and the start in ticks since the boot.
LIST_PROCESSES = rf"""
for process in /proc/[0-9]*; do
    [ -e "$process/root{NAME_FILE}" ] && read -r image <"$process/root{NAME_FILE}" &&
        zone=$(grep -z ^TZ= "$process/environ" | tr -d '\0') && status=$(cat "$process/stat") &&
        echo "$image ${{zone:-TZ=}} $(echo "${{status##*) }}" | cut -d ' ' -f 20)"
done 2>/dev/null
true
"""


@dataclass(frozen=True, slots=True)
class Container:
    """A product that runs on a host. ``started_s`` is on the clock CLOCK_BOOTTIME, which all machines share."""

    host: str
    image: str
    tag: str
    zone: str
    started_s: float


def now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def find_containers(cluster: LabCluster, hosts: list[str]) -> list[Container]:
    """Return the products that really run on some hosts, each as its oldest process shows it."""
    containers: dict[tuple[str, str], Container] = {}
    for host in hosts:
        rows = re.findall(r"(\S+):(\S+) TZ=(\S*) (\d+)", cluster.inside(host, "bash", "-c", LIST_PROCESSES))
        for image, tag, zone, ticks in sorted(rows, key=lambda row: int(row[3])):
            containers.setdefault(
                (host, image), Container(host, image, tag, zone, int(ticks) / os.sysconf("SC_CLK_TCK"))
            )
    return list(containers.values())


class Users:
    """A user of each product. What the products acknowledge is noted in a file, so that a kept lab remembers it."""

    def __init__(self, cluster: LabCluster) -> None:
        edge = (cluster.vip, cluster.authority)
        self.products = [product(EdgeHandler(*edge)) for product in (Gitea, NodeRed, WordPress)]
        self._folder = cluster.folder

    def _receipts_file(self, product: Product) -> Path:
        return self._folder / f"{product.layer}.receipts"

    def receipts(self, product: Product) -> list[tuple[str, str]]:
        """Return the path and the text of each acknowledged write."""
        file = self._receipts_file(product)
        return re.findall(r"(\S+) (\S+)", file.read_text()) if file.exists() else []

    def each(self, action: Callable[[Product], object]) -> None:
        """Do something with all products at the same time."""
        with ThreadPoolExecutor() as threads:
            list(threads.map(action, self.products))

    def write(self, product: Product) -> None:
        text = f"note-{uuid.uuid4().hex[:12]}"
        for path in product.write(text):
            with self._receipts_file(product).open("a") as file:
                file.write(f"{path} {text}\n")

    def missing_paths(self, product: Product) -> list[str]:
        return [path for path, text in self.receipts(product) if not product.shows(path, text)]

    def verify(self, product: Product) -> None:
        """Fail unless a product has all that it has acknowledged, and still takes writes."""
        retry_call(lambda: self.write(product), REQUEST_ERRORS, 60.0, 1.0)
        if missing_paths := self.missing_paths(product):
            raise LossError(f"{product.layer} has lost {missing_paths}")

    @contextmanager
    def writing(self) -> Iterator[dict[str, list[tuple[float, float]]]]:
        """Write while the block runs. Yields, for each layer, when each successful write began and ended."""
        writes: dict[str, list[tuple[float, float]]] = {product.layer: [] for product in self.products}
        is_over = threading.Event()

        def keep_writing(product: Product) -> None:
            while not is_over.wait(0.2):
                with suppress(*REQUEST_ERRORS):
                    begun_s = now_s()
                    self.write(product)
                    writes[product.layer].append((begun_s, now_s()))

        with ThreadPoolExecutor() as threads:
            writers = threads.submit(self.each, keep_writing)
            try:
                yield writes
            finally:
                is_over.set()
            writers.result()


@pytest.fixture(scope="module")
def office(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """The machines, and the registry."""
    storage, kept_file = image_storage(), Path(KEPT_LAB, "images/cluster.yaml")
    spec = kept_file.read_text() if KEPT_LAB and kept_file.exists() else SPEC
    with (
        own_cluster(tmp_path_factory, "images", spec, "counter") as cluster,
        registry(cluster, GATEWAY, tmp_path_factory.mktemp("registry"), storage),
    ):
        yield cluster


def run(cluster: LabCluster, measured: Measured, *words: str) -> None:
    begun_s = now_s()
    cluster.holdfast(*words, "-y", timeout_s=COMMAND_TIMEOUT_S)
    measured(f"{' '.join(words[:3])} (s)", now_s() - begun_s)


def replace_all(cluster: LabCluster, pattern: str, replacement: str) -> None:
    cluster.file.write_text(re.sub(pattern, replacement, cluster.file.read_text()))


def test_each_runs_with_a_short_layer_and_no_wrapper(office: LabCluster, measured: Measured) -> None:
    layers = re.findall(r"(?m)^  \w+:\n(?:    .*\n)+", SPEC)
    assert [layer.count("\n") <= MAX_LINES and "command" not in layer for layer in layers] == [True] * 3
    run(office, measured, "apply")
    users = Users(office)
    users.each(lambda product: product.set_up())
    users.each(users.verify)
    images = sorted(container.image for container in find_containers(office, office.hosts))
    assert images == ["gitea", "node-red", "wordpress", "wordpress", "wordpress"]


def test_each_keeps_its_data_through_a_changed_variable(office: LabCluster, measured: Measured) -> None:
    replace_all(office, "TZ: UTC", "TZ: Europe/Berlin")
    run(office, measured, "apply")
    assert [container.zone for container in find_containers(office, office.hosts)] == ["Europe/Berlin"] * 5
    users = Users(office)
    users.each(users.verify)


def test_each_keeps_its_data_through_a_new_tag(office: LabCluster, measured: Measured) -> None:
    users = Users(office)
    for product in users.products:
        replace_all(office, f"/{product.image}:1", f"/{product.image}:2")
        run(office, measured, "release", "--app", product.layer)
    assert [container.tag for container in find_containers(office, office.hosts)] == ["2"] * 5
    users.each(users.verify)


def test_each_gets_its_data_back_from_the_backups(office: LabCluster, measured: Measured) -> None:
    users = Users(office)
    run(office, measured, "backup", "run")
    # The target is given in whole seconds. It must lie after the backup, and before the first deletion.
    time.sleep(1)
    target = datetime.now(UTC).isoformat(sep=" ", timespec="seconds")
    time.sleep(1)
    for product in users.products:
        paths = [path for path, _ in users.receipts(product)]
        product.delete(paths)
        assert users.missing_paths(product) == paths != []
    for layer in ("database", "mariadb", *(product.layer for product in users.products)):
        run(office, measured, "restore", "--layer", layer, "--to", target)
    office.ready(RECOVERY_TIMEOUT_S)
    # The login for the deletions is younger than the target, so WordPress no longer knows it.
    users = Users(office)
    users.each(users.verify)


def cut_power_under_writes(cluster: LabCluster, users: Users, measured: Measured, host: str) -> dict[str, float]:
    """Cut a host's power until all products write again. Returns the seconds until each image started elsewhere."""
    survivors = [name for name in cluster.hosts if name != host]
    with users.writing() as writes:
        wait_until("writes before the cut", lambda: all(writes.values()), 60.0)
        cut_s = now_s()
        cluster.lab.power_off(host)
        dead_s = now_s()
        for layer, times in writes.items():
            wait_until(f"a write to {layer}", lambda: times[-1][0] > dead_s, RECOVERY_TIMEOUT_S)  # noqa: B023
    for layer, times in writes.items():
        resumed_s = min(ended_s for begun_s, ended_s in times if begun_s > dead_s)
        measured(f"{layer}: completed a new write after the cut of {host} (s)", resumed_s - cut_s)
    users.each(users.verify)
    new_containers = [container for container in find_containers(cluster, survivors) if container.started_s > cut_s]
    return {container.image: container.started_s - cut_s for container in new_containers}


def test_each_keeps_its_data_through_a_power_cut_under_writes(office: LabCluster, measured: Measured) -> None:
    """WordPress runs on every host, and Node-RED moves to that of Gitea, so one cut hits all three."""
    users = Users(office)
    hosts = {container.image: container.host for container in find_containers(office, office.hosts)}
    if hosts["node-red"] != hosts["gitea"]:
        run(office, measured, "switchover", "--layer", "flows", "--to", hosts["gitea"])
    try:
        delays_s = cut_power_under_writes(office, users, measured, hosts["gitea"])
    finally:
        office.lab.power_on(hosts["gitea"])
    for image in ("gitea", "node-red"):
        measured(f"{image}: started elsewhere after (s)", delays_s[image])
    measured("healthy again after (s)", office.ready(RECOVERY_TIMEOUT_S))
    users.each(users.verify)
    for product in users.products:
        measured(f"{product.layer}: acknowledged writes, all read back", len(users.receipts(product)))
    with measured.in_time():
        assert max(delays_s.values()) < STARTED_WITHIN_S


def test_a_project_runs_on_node_24_and_follows_its_cache_without_tls(office: LabCluster, measured: Measured) -> None:
    containerfile = office.folder / "counter/Containerfile"
    containerfile.write_text(containerfile.read_text().replace(NODE_IMAGE, f"{REGISTRY}/{NODE_IMAGE}"))
    if COUNTER not in office.file.read_text():
        replace_all(office, "    kind: app\n", "    kind: app\n    cache: none\n")
        office.file.write_text(office.file.read_text() + COUNTER)
    run(office, measured, "apply")
    browser = build_opener(ProxyHandler({}), EdgeHandler(office.vip, office.authority))

    def visit() -> dict[str, Any]:
        with browser.open("https://counter.example.org/", timeout=10) as response:
            return dict(json.load(response))

    first = visit()
    assert first["node"].startswith("v24.")
    endpoint = office.holdfast("app", "run", "--app", "app", "--", "bash", "-c", 'echo "${CACHE_URL##*@}"').stdout
    address, port = endpoint.strip().removesuffix("/0").split(":")
    connect = ("bash", "-c", f"{reaches(address, int(port))} 2>/dev/null && echo reached || echo refused")
    for layer, outcome in (("app", "reached"), ("flows", "refused")):
        assert office.holdfast("app", "run", "--app", layer, "--", *connect).stdout.strip() == outcome
    primary = office.leader("valkey")
    office.inside(primary, "systemctl", "stop", "valkey-server")
    stopped_s = now_s()
    later = retry_call(visit, REQUEST_ERRORS, 60.0, 0.2)
    measured("the cache took writes again after (s)", now_s() - stopped_s)
    assert later["visits"] > first["visits"]
    assert office.leader("valkey") != primary
    office.inside(primary, "systemctl", "start", "valkey-server")
