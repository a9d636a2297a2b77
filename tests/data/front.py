"""Runs on an edge host: its edge once more, with the same settings, before servers that write down all.

Prints what visitors and strangers got, as JSON. Nothing of the cluster is touched.
"""

import json
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

DOOR, NOWHERE, APP, HEALTH, BALANCER, ELSEWHERE, KEPT = 1443, 7999, 7990, 7991, 7992, 7993, 7994
SCRIPT = "Sec-Fetch-Dest: script"


class Application(BaseHTTPRequestHandler):
    """Has the files of one release, and writes into each what it was told."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0)).decode()
        name, _, release = self.path.partition("?")[0].strip("/").partition(".")
        assert isinstance(self.server, Server)
        there = name == "up" or release.partition(".")[0] == self.server.release
        self.send_response(200 if there else 404)
        if there and name not in ("page", "up"):
            keep = {"file": "public, max-age=31536000, immutable", "short": "public, max-age=1"}[name]
            self.send_header("Cache-Control", keep)
        # A request's id is random, and may contain what the tests look for. HAProxy sends names in lower case.
        said = " ".join(f"{key}={text}" for key, text in self.headers.items() if key.lower() != "x-request-id")
        text = f"{release if there else 'none'} {said} {body}".encode()
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_GET

    def log_message(self, *_: object) -> None:
        """Nobody reads it."""


class Server(ThreadingHTTPServer):
    """One of the application's servers."""

    release = "old"

    def handle_error(self, *_: object) -> None:
        """Connections that the edge gives up are no news."""


def servers() -> list[Server]:
    """Start three of them."""
    found = [Server((f"127.0.0.{number}", APP), Application) for number in (11, 12, 13)]
    for each in found:
        Thread(target=each.serve_forever, daemon=True).start()
    return found


def changed(path: str, *changes: tuple[str, str]) -> str:
    """Return a file of this host with other words in the place of patterns, each of which it must have."""
    text = Path(path).read_text()
    for before, after in changes:
        text, times = re.subn(before, after, text)
        assert times, before
    return text


def balancer(folder: Path) -> Path:
    """Write the settings of this host's balancer, as far as they are for visitors, with other servers and folders."""
    everywhere = ",".join(f"127.0.0.{number}:{HEALTH}" for number in (11, 12, 13))
    text = changed(
        "/etc/haproxy/haproxy.cfg",
        (
            r"(?s)^.*\ndefaults web\n",
            f"global\n    lua-load {folder}/servers.lua\n    lua-load /etc/haproxy/modes.lua\n"
            "    lua-load /etc/haproxy/headers.lua\n"
            f"    stats socket {folder}/admin\ndefaults web\n",
        ),
        (r"bind \S+:7902", f"bind {everywhere}"),
        (r"bind \S+:7906.*", f"bind 127.0.0.1:{BALANCER}"),
        (r"/run/haproxy", str(folder)),
        (r'uri "[^"]+"', "uri /up"),
        # These servers have no TLS proxy.
        (r":\d+ ssl .* verifyhost \S+", ":8000"),
        (r"http-reuse always", "option http-server-close"),
        (r"server (first|second|only) \S+", rf"server \1 127.0.0.11:{APP}"),
        *(
            (rf"server {name} \S+:{before}", f"server {name} 127.0.0.{number}:{after}")
            for number, name in enumerate("abc", 11)
            for before, after in ((7902, HEALTH), (8000, APP))
        ),
    )
    (folder / "haproxy.cfg").write_text(text)
    marks = changed("/etc/haproxy/servers.lua", (r'"/edge/', f'"{folder}/'), (r"EDGES, .*", "EDGES = {}"))
    (folder / "servers.lua").write_text(marks)
    return folder / "haproxy.cfg"


def settings(folder: Path) -> Path:
    """Write the settings of this host's edge with other ports and folders."""
    text = changed(
        "/etc/nginx/nginx.conf",
        (r"listen 443", f"listen {DOOR}"),
        (r"listen 80\b", "listen 1080"),
        (r"include \S+/ipv6-\S+;", ""),
        (r"127\.0\.0\.1:7903", f"127.0.0.1:{NOWHERE}"),
        (r"127\.0\.0\.1:7910", f"127.0.0.1:{ELSEWHERE}"),
        (r"listen 7911", f"listen {KEPT}"),
        (r"/run/haproxy", str(folder)),
        (r"pid /run/nginx\.pid", f"pid {folder}/pid"),
        (r"/var/cache/nginx", f"{folder}/cache"),
        (r"/var/log/nginx/access\.log", f"{folder}/access.log"),
        (r"error_log \S+", f"error_log {folder}/error.log"),
    )
    (folder / "nginx.conf").write_text(text)
    return folder / "nginx.conf"


def ask(*lines: str, body: str = "") -> str:
    """Send the lines of a request as they are; return the answer."""
    trust = ssl.create_default_context()
    trust.check_hostname, trust.verify_mode = False, ssl.CERT_NONE
    with trust.wrap_socket(socket.create_connection(("127.0.0.1", DOOR), timeout=5)) as line:
        line.sendall("\r\n".join((*lines, "Connection: close", "", body)).encode())
        return b"".join(iter(lambda: line.recv(65536), b"")).decode()


def get(path: str, *headers: str) -> str:
    """Return status and release of what an ordinary visitor gets."""
    head, _, text = ask(f"GET {path} HTTP/1.1", "Host: shop.example", *headers).partition("\r\n\r\n")
    return f"{head.split()[1]} {text.split()[0]}"


def poisoned() -> list[str]:
    """Have strangers ask first, then return what of theirs an ordinary visitor gets."""
    found = []
    for number, (first, *rest) in enumerate(
        (
            ("GET https://shop.example{} HTTP/1.1", "Host: evil.test"),
            ("GET {} HTTP/1.1", "Host: shop.example:666"),
            ("GET {} HTTP/1.1", "Host: shop.example", "Host: evil.test"),
            ("GET {} HTTP/1.1", "Host: shop.example", "X-Forwarded-Host: evil.test", "X-Forwarded-Port: 666"),
            ("GET {} HTTP/1.1", "Host: shop.example", "X-Original-URL: /evil", "X-Any: evil", "Forwarded: host=evil"),
            ("GET {} HTTP/1.1", "Host: shop.example", "X_Forwarded_Host: evil.test", "X-Request-ID: a"),
            ("GET {} HTTP/1.1", "Host: shop.example", "Origin: https://evil.test"),
            ("GET {} HTTP/1.1", "Host: shop.example", "Content-Length: 4"),
        )
    ):
        path = f"/file.old.js?{number}"
        ask(first.format(path), SCRIPT, *rest, body="evil")
        for header in (SCRIPT, "Accept: */*"):
            answer = ask(f"GET {path} HTTP/1.1", "Host: shop.example", header)
            if " 200 " not in answer or "evil" in answer or "666" in answer:
                found.append(f"{first} {rest}: {answer}")
    return found


def release(all_servers: list[Server], folder: Path) -> dict[str, object]:
    """Change the servers one by one; return what visitors get meanwhile and afterwards."""
    before = [get("/file.old.css"), get("/short.old.4f2a.js", SCRIPT), get("/short.old.png", "Sec-Fetch-Dest: image")]
    all_servers[0].release = "new"
    ordinary = {get("/page.new") for _ in range(30)}
    (folder / "releases").mkdir()
    (folder / "releases/a").write_text("new")
    files = Counter(get(f"/file.{each}.js?x{number}") for each in ("old", "new") for number in range(9))
    pages = {get("/page.new", f"Sec-Fetch-Dest: {each}") for each in ("document", "empty") for _ in range(15)}
    posts = {ask("POST /page.new HTTP/1.1", "Host: a", "Content-Length: 0").split()[1] for _ in range(30)}
    # The third one is just being changed. What nobody has is still no error.
    (folder / "drained").mkdir()
    (folder / "drained/c").touch()
    all_servers[2].server_close()
    time.sleep(0.3)
    nowhere = {get(path)[:3] for path in ("/page.none", "/file.none.js", "/file.none.png") for _ in range(9)}
    for each in all_servers:
        each.release = "new"
    time.sleep(1.1)
    after = [get("/file.old.css"), get("/short.old.4f2a.js"), get("/short.old.png", "Sec-Fetch-Dest: image")]
    seen = {"files": files, "ordinary": sorted(ordinary), "pages": sorted(pages), "posts": sorted(posts)}
    return {"before": before, **seen, "nowhere": sorted(nowhere), "after": after}


def main() -> None:
    """Start all, try all, end all."""
    folder = Path(tempfile.mkdtemp())
    folder.chmod(0o755)
    all_servers = servers()
    shared = subprocess.Popen(("haproxy", "-db", "-f", str(balancer(folder))), stdout=subprocess.DEVNULL)
    run = subprocess.Popen(("nginx", "-c", str(settings(folder)), "-g", "daemon off;"))
    try:
        for _ in range(100):
            time.sleep(0.05)
            if not any(socket.socket().connect_ex(("127.0.0.1", port)) for port in (DOOR, BALANCER)):
                break
        found = {"poisoned": poisoned(), **release(all_servers, folder)}
        get("/reset?token=secret")
        get("/reset/Mg/c8x1ab-5f3d9c0a1b2c3d4e5f60718293a4b5c6/")
        time.sleep(1.5)
        logged = [json.loads(line)["uri"] for line in (folder / "access.log").read_text().splitlines()]
        json.dump(found | {"logged": [each for each in logged if each.startswith(("/reset", "/***"))]}, sys.stdout)
    finally:
        for each in (run, shared):
            each.terminate()
            each.wait()
        shutil.rmtree(folder)


if __name__ == "__main__":
    main()
