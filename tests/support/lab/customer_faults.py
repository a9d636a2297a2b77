"""Fourteen faults from public reports, the applications in `tests/data/faulty` that suffer them, and their customers.

Each fault is a generator that injects it, yields, and undoes it.
"""

import json
import ssl
import time
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from http.client import HTTPException, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from threading import Event, Thread
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from holdfast.config.options.folders import mount_point
from holdfast.engines.edge.nginx.build import CERTIFICATE, KEY, UNIT
from holdfast.engines.fault_injections import drop_packets, expire_certificate, reload_unit
from holdfast.host.ledger import LEDGER
from holdfast.host.waiting import wait_until

SHOP, ALBUM, BLOG = "shop.test", "album.test", "blog.test"
SPEC = f"""\
name: faulty
hosts: {{a: 10.149.78.11, b: 10.149.78.12, c: 10.149.78.13}}
layers:
  edge: {{vip: 10.149.78.100}}
  app:
    source: faulty/shop
    command: python3 -u shop.py web
    workers: {{receipts: {{command: python3 -u shop.py work}}}}
    packages: [python3-psycopg, python3-redis]
    database: database
    scratch: [sessions, settings.json]
    domains: [{SHOP}]
  album: {{kind: app, source: faulty/album, php: ., database: none, cache: none, domains: [{ALBUM}],
    files: [uploads], scratch: [settings.json]}}
  blog: {{kind: app, source: faulty/album, php: ., database: mariadb, cache: none, domains: [{BLOG}],
    scratch: [settings.json]}}
  uploads: {{kind: files}}
  database: {{}}
  mariadb: {{kind: database, engine: galera}}
  cache: {{maxmemory: 256mb}}
  backup: false
  metrics: {{hosts: [a, b]}}
"""
# The domain, path and body of each kind of request. Each is sent at this interval, however slow the answers are.
REQUESTS = (
    *((SHOP, path, None) for path in ("/", "/orders", "/search")),
    *((SHOP, path, "") for path in ("/reserve", "/receipt")),
    *((ALBUM, path, None) for path in ("/", "/uploads/photos/1.jpg")),
    *((ALBUM, path, "") for path in ("/avatar", "/pay")),
    *((BLOG, path, None) for path in ("/", "/gallery")),
    (BLOG, "/comment", ""),
)
INTERVAL_S, PATIENCE_S = 1.5, 15
TABLES = """
CREATE TABLE orders AS SELECT n AS id, n AS customer, md5(n::text) AS note FROM generate_series(1, 1000000) AS n;
CREATE INDEX by_customer ON orders (customer); ANALYZE orders;
CREATE TABLE stock (id int PRIMARY KEY, held int); INSERT INTO stock VALUES (1, 0), (2, 0);
CREATE TABLE reservations (id serial PRIMARY KEY);
"""
# It locks the two rows in the other order, whenever a customer has the first. The customer's session gives way.
BATCH_JOB = """
SET deadlock_timeout = '1min';
DO $$ BEGIN LOOP
    UPDATE stock SET held = 0 WHERE id = 2;
    WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.05); END LOOP;
    UPDATE stock SET held = 0 WHERE id = 1;
    COMMIT;
END LOOP; END $$
"""
STORE = 'cat > "$0.new" && chmod 644 "$0.new" && mv "$0.new" "$0"'
PSQL = ("runuser", "-u", "postgres", "--", "psql", "-Xq", "app")


class Site:
    """The cluster, and the outside services that its applications call."""

    def __init__(self, cluster):
        self.cluster, self.address = cluster, cluster.vip
        self.tls = ssl.create_default_context(cafile=cluster.authority)
        self.is_printer_answering, self.settings, self.expired_service = Event(), {}, {}
        self.is_printer_answering.set()
        # The status that each customer has got.
        self.statuses = []

    def request(self, domain, path, body=None, timeout_s=PATIENCE_S):
        """Return the last status that a browser gets; 0 for none."""
        for _ in range(10):
            with closing(HTTPSConnection(self.address, timeout=timeout_s, context=self.tls)) as connection:
                try:
                    connection.request("GET" if body is None else "POST", path, body, {"Host": domain})
                    response = connection.getresponse()
                    response.read()
                except (OSError, HTTPException):
                    return 0
            if response.status != 301:
                break
            path, body = urlsplit(response.headers["Location"]).path, None
        return response.status

    def put(self, name, text):
        wait_until(f"{name} to be stored", lambda: self.request(ALBUM, f"/put?name={name}", text) == 200, 60, 1)

    def configure(self, application, **changes):
        path = "/var/lib/app/settings.json" if application == "app" else f"/var/lib/app-{application}/settings.json"
        for host in self.cluster.hosts:
            self.cluster.inside(host, "sh", "-c", STORE, path, stdin=json.dumps(self.settings | changes))

    def sql(self, text):
        assert self.request(SHOP, "/sql", text, timeout_s=120) == 200

    def install(self, printer_url):
        wait_until("the blog's table", lambda: self.request(BLOG, "/install") == 200, 60, 1)
        for name in ("photos/1.jpg", "avatars/first"):
            self.put(name, "picture")
        self.configure("album")
        self.sql(TABLES)
        assert self.request(SHOP, "/printer", printer_url) == 200

    def is_serving(self):
        return all(self.request(*request) == 200 for request in REQUESTS)

    @contextmanager
    def customers(self):
        stop = Event()

        def visit(*request):
            self.statuses.append(self.request(*request))

        def send_all():
            while not stop.is_set():
                for request in REQUESTS:
                    Thread(target=visit, args=request, daemon=True).start()
                    time.sleep(INTERVAL_S / len(REQUESTS))

        wait_until("every page to work", self.is_serving, 120, 2)
        Thread(target=send_all, daemon=True).start()
        try:
            yield
        finally:
            stop.set()


@contextmanager
def outside_service(address, is_answering, key_file=None, days_left=0):
    """Answer POST requests while the event is set. Yields the album's settings for it; with a file it uses TLS."""

    class Service(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            is_answering.wait(600)
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer((address, 0), Service) as server:
        authority = _write_certificate(address, key_file, days_left) if key_file else ""
        if key_file:
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.load_cert_chain(key_file)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield {"pay": f"http{'s' if key_file else ''}://{address}:{server.server_port}/", "authority": authority}
        finally:
            server.shutdown()


def _write_certificate(address, file, days_left):
    key, name, now = (
        ec.generate_private_key(ec.SECP256R1()),
        x509.Name.from_rfc4514_string("CN=pay"),
        datetime.now(UTC),
    )
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(9), now + timedelta(days_left))
    builder = builder.add_extension(
        x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))]), critical=False
    )
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    formats = (serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    file.write_bytes(pem + key.private_bytes(*formats))
    return pem.decode()


def with_settings(site, application, **changes):
    site.configure(application, **changes)
    yield
    site.configure(application)


def with_job(site, host, *argv, unit="nightly"):
    site.cluster.inside(host, "systemd-run", "--collect", "--expand-environment=no", f"--unit={unit}", *argv)
    yield
    site.cluster.inside(host, "systemctl", "stop", unit)


def dropped_index(site):
    site.sql("DROP INDEX by_customer")
    yield
    site.sql("CREATE INDEX by_customer ON orders (customer)")


def expired_certificate_outside(site):
    yield from with_settings(site, "album", **site.expired_service)


def compressing_job(site):
    script = "for job in 1 2 3 4 5 6; do gzip < /dev/urandom > /dev/null & done; wait"
    yield from with_job(site, site.cluster.leader("postgres"), "sh", "-c", script)


def folder_of_root(site):
    folder = f"{mount_point('uploads')}/album/avatars"
    site.cluster.inside("a", "sh", "-c", 'chown root:root "$0" && chmod 755 "$0"', folder)
    yield
    site.cluster.inside("a", "chown", "app-album:app-album", folder)


def wrong_password(site):
    yield from with_settings(site, "blog", password="wrong")


def missing_column(site):
    yield from with_settings(site, "blog", column="caption")


def redirect_loop(site):
    yield from with_settings(site, "blog", url=f"http://{BLOG}")


def closed_uploads(site):
    site.put("photos/.htaccess", "Require all denied\n")
    yield
    site.put("photos/.htaccess", "# open\n")


def hanging_workers(site):
    site.is_printer_answering.clear()
    yield
    site.is_printer_answering.set()


def deadlocks(site):
    leader = site.cluster.leader("postgres")
    yield from with_job(site, leader, *PSQL, *(f"--command={text}" for text in BATCH_JOB.split(";", 1)))
    end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query ~ '^\\s*DO '"
    site.cluster.inside(leader, *PSQL, "-c", end)


def descriptor_leak(site):
    for host in site.cluster.design.spec.hosts:
        site.cluster.inside(host.name, "curl", "-sm", "5", f"http://{host.address}:8000/leak", check=False)
    yield
    for host in site.cluster.hosts:
        # A restart would wait for the requests that hang.
        site.cluster.inside(host, "systemctl", "kill", "--signal=KILL", "app.service")


def no_inodes(site):
    """A small file system stands for the disk, which all machines of a lab share."""
    script = 'mount -t tmpfs -o nr_inodes=50,size=8m,mode=1777 sessions "$0" && cd "$0" && { touch $(seq 60) || :; }'
    site.cluster.inside("c", "sh", "-c", script, "/var/lib/app/sessions")
    yield
    site.cluster.inside("c", "umount", "--lazy", "/var/lib/app/sessions")


def _run_all(site, host, commands):
    for argv in commands:
        site.cluster.inside(host, *argv)


def black_hole(site):
    rule = "{ 10.149.78.11, 10.149.78.12 } meta length > 1300 counter drop"
    injection = drop_packets("c", "narrow", (f"ip saddr {rule}",), (f"ip daddr {rule}",))
    _run_all(site, "c", injection.inject)
    yield
    _run_all(site, "c", injection.heal)


def _change_certificate(site, host, commands):
    """A certificate expires without an edit. So the ledger follows, or the edit would be named as the cause."""
    before = site.cluster.inside(host, "sha256sum", CERTIFICATE).split()[0]
    _run_all(site, host, commands)
    after = site.cluster.inside(host, "sha256sum", CERTIFICATE).split()[0]
    site.cluster.inside(host, "sed", "-i", f"s/{before}/{after}/", str(LEDGER))


def expired_certificate(site):
    injections = [expire_certificate(host, CERTIFICATE, KEY, (reload_unit(UNIT),), "") for host in site.cluster.hosts]
    for injection in injections:
        _change_certificate(site, injection.host, injection.inject)
    yield
    for injection in injections:
        _change_certificate(site, injection.host, injection.heal)
