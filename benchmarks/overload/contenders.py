"""Three edges that take turns before the same application instances: this version's, 2.0's, and one tuned by hand."""

import io
import json
import re
import shutil
import sys
import tarfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.overload.lab import BY_HAND_UNIT, CrowdLab
from benchmarks.overload.sites import HOSTS, SITES, VIP, Site
from benchmarks.plan import ROOT, run
from holdfast.core.contract.parts import fill_values
from holdfast.state.authority import now
from holdfast.state.vault import Vault

CURRENT, OLD, BY_HAND = CONTENDERS = ("current", "2.0", "by-hand")
OLD_COMMIT = "3460f51b2788a8411270fbf6ed8dadb0b64fa282"
NGINX_CONF, BY_HAND_CONF = "/etc/nginx/nginx.conf", "/etc/haproxy/by-hand.cfg"
EDGE_FILE = re.compile(rf"/etc/haproxy/[\w-]+\.(cfg|lua|html)|{NGINX_CONF}")
# Either version runs this, and prints the files that it would write on each host.
PRINT_FILES = """
import json, pathlib
from holdfast.core.contract.parts import File
from holdfast.core.opening import open_design
design = open_design(pathlib.Path("cluster.yaml"))
files = {host.name: {} for host in design.spec.hosts}
for member, parts in design.parts.items():
    files[member.host].update((part.path, part.content) for part in parts if isinstance(part, File))
print(json.dumps(files))
"""
INSTALL = f"""
systemctl stop {BY_HAND_UNIT} 2> /dev/null || true
tar --extract --touch --directory=/
systemctl reload haproxy
# A reload cannot change the address of a port.
systemctl restart nginx
"""
START_BY_HAND = f"""
cat /etc/nginx/tls/edge.crt /etc/nginx/tls/edge.key | install --mode=600 /dev/stdin /etc/haproxy/tls/by-hand.pem
haproxy -c -f {BY_HAND_CONF}
systemd-run --collect --unit={BY_HAND_UNIT} --property=CPUWeight=1000 haproxy -db -f {BY_HAND_CONF}
"""
BY_HAND_HEAD = f"""\
global
    log stdout format short daemon notice
    user haproxy
    maxconn 8000
defaults
    mode http
    log global
    option dontlog-normal
    option abortonclose
    option http-server-close
    option forwardfor
    option redispatch 1
    balance leastconn
    timeout connect 1s
    timeout client 65s
    timeout server 30s
    timeout queue 1s
frontend web
    bind {VIP}:443 transparent ssl crt /etc/haproxy/tls/by-hand.pem
    http-request set-header X-Forwarded-Proto https
    acl is_slow path_beg /report
    acl is_waiting path_beg /wait/
"""
# For the checks of a new balancer, and for the floating address, which may move while nginx restarts.
SETTLE_S = 3.0

Files = Mapping[str, str]


def tune_by_hand() -> str:
    """Return the settings of somebody who knows each application's workers, session cookie and slow paths."""

    def rules(site: Site) -> str:
        is_site, most = f"is_{site.name}", site.workers * len(HOSTS) // 4
        return (
            f"    acl {is_site} hdr(host) {site.domain}\n"
            f"    http-request set-priority-class int(-1) if {is_site} {{ hdr_sub(cookie) {site.session_cookie} }}\n"
            f"    http-request return status 503 if {is_site} is_slow {{ be_conn(slow_{site.name}) ge {most} }}\n"
        )

    def choice(site: Site) -> str:
        return "".join(
            f"    use_backend {kind}_{site.name} if is_{site.name} {condition}\n"
            for kind, condition in (("slow", "is_slow"), ("waiting", "is_waiting"), ("web", ""))
        )

    def backends(site: Site) -> str:
        return "".join(
            f"backend {kind}_{site.name}\n"
            + "".join(f"    server {host} {address}:{site.port} check {limit}\n" for host, address in HOSTS.items())
            for kind, limit in (("slow", ""), ("waiting", ""), ("web", f"inter 500ms maxconn {site.places}"))
        )

    return BY_HAND_HEAD + "".join(write(site) for write in (rules, choice, backends) for site in SITES.values())


def generate_files(source: Path, folder: Path) -> dict[str, Files]:
    """Return each host's settings of nginx and HAProxy, as the Holdfast in ``source`` writes them for a folder."""
    printed = run(["env", f"PYTHONPATH={source}", sys.executable, "-c", PRINT_FILES], folder).stdout
    return {
        host: {path: content for path, content in files.items() if EDGE_FILE.fullmatch(path)}
        for host, files in json.loads(printed).items()
    }


def generate_old_files(folder: Path) -> dict[str, Files]:
    """Return what 2.0 writes for the cluster file in a folder."""
    with TemporaryDirectory() as name:
        old = Path(name)
        run(["git", "-c", "safe.directory=*", "archive", "--output", f"{old}/source.tar", OLD_COMMIT, "src"], ROOT)
        run(["tar", "-xf", "source.tar"], old)
        # Without the state of the cluster, which a newer version has written.
        (old / "cluster.yaml").write_text((folder / "cluster.yaml").read_text())
        for site in SITES:
            shutil.copytree(folder / site, old / site)
        return generate_files(old / "src", old)


def _pack(files: Files) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.size, entry.mode = len(content.encode()), 0o600 if path.endswith(".cfg") else 0o644
            archive.addfile(entry, io.BytesIO(content.encode()))
    return packed.getvalue()


class Edge:
    """The edge of a lab, with the settings of one contender at a time. Methods raise CommandError."""

    def __init__(self, lab: CrowdLab) -> None:
        self._lab = lab
        self._values = Vault.beside(lab.folder / "cluster.yaml").values_for(lab.design, now())
        self._files = {CURRENT: generate_files(ROOT / "src", lab.folder)}
        # Unknown at first: an interrupted run may have left any.
        self.contender = ""

    def use(self, contender: str) -> None:
        """Put a contender before the applications, unless it is there."""
        if contender == self.contender:
            return
        if contender == OLD and OLD not in self._files:
            self._files[OLD] = generate_old_files(self._lab.folder)
        self.contender = ""
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda host: self._install(contender, host), HOSTS))
        self.contender = contender
        time.sleep(SETTLE_S)

    def use_afresh(self, contender: str) -> None:
        """Put a contender before the applications, without anything that it has learnt in earlier measurements."""
        if contender == self.contender == CURRENT:
            self._lab.run_on_all("systemctl reload haproxy")
            time.sleep(SETTLE_S)
        self.use(contender)

    def _install(self, contender: str, host: str) -> None:
        generated = self._files[OLD if contender == OLD else CURRENT][host]
        files, script = {path: fill_values(text, self._values) for path, text in generated.items()}, INSTALL
        if contender == BY_HAND:
            # nginx stays for the check that keeps the floating address, and Holdfast's HAProxy for the databases.
            files[NGINX_CONF] = files[NGINX_CONF].replace("listen 443 ", "listen 127.0.0.1:443 ")
            files[BY_HAND_CONF], script = tune_by_hand(), INSTALL + START_BY_HAND
        self._lab.run_on(host, script, _pack(files))
