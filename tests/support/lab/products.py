"""Users of Gitea, Node-RED and WordPress, who set the product up, write to it and delete everything, all by HTTP."""

import base64
import json
import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from functools import cached_property
from http.client import HTTPConnection, HTTPResponse
from http.cookiejar import CookieJar
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, HTTPSHandler, ProxyHandler, Request, build_opener

USER, PASSWORD, EMAIL = "anna", "not-so-secret-1", "anna@example.org"
TIMEOUT_S = 60.0


class EdgeHandler(HTTPSHandler):
    """Sends every request to one address, whatever name it is for."""

    def __init__(self, address: str, authority: Path) -> None:
        super().__init__()
        self._address, self._tls = address, ssl.create_default_context(cafile=authority)

    def https_open(self, req: Request) -> HTTPResponse:
        return self.do_open(self._connect, req)  # type: ignore[arg-type]

    def _connect(self, name: str, timeout: float) -> HTTPConnection:
        connection = HTTPConnection(name)
        connection.sock = self._tls.wrap_socket(
            socket.create_connection((self._address, 443), 3), server_hostname=name
        )
        connection.sock.settimeout(timeout)
        # Keepalive ends a request that went to a host without power.
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            connection.sock.setsockopt(socket.IPPROTO_TCP, option, 1)
        return connection


class Product(ABC):
    """A product, as its user sees it. A failed request raises OSError or HTTPException."""

    layer: str
    image: str

    def __init__(self, edge: HTTPSHandler) -> None:
        self._browser = build_opener(ProxyHandler({}), edge, HTTPCookieProcessor(CookieJar()))

    @abstractmethod
    def set_up(self) -> None:
        """Do what the first user does."""

    @abstractmethod
    def write(self, text: str) -> Iterator[str]:
        """Store a text in each of the product's places. After each acknowledgement, yield the path that shows it."""

    @abstractmethod
    def delete(self, paths: Iterable[str]) -> None:
        """Delete what was written."""

    def shows(self, path: str, text: str) -> bool:
        """Return whether a path exists and has a text."""
        try:
            return text.encode() in self._request(path)
        except HTTPError as error:
            if error.code != 404:
                raise
            return False

    def _request(self, path: str, body: bytes | None = None, method: str = "GET", **headers: str) -> bytes:
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        request = Request(f"https://{self.layer}.example.org{path}", body, named, method=method)
        with self._browser.open(request, timeout=TIMEOUT_S) as response:
            return bytes(response.read())

    def _submit(self, path: str, **fields: str) -> bytes:
        return self._request(path, urlencode(fields).encode(), "POST")

    def _post(self, path: str, document: object, **headers: str) -> dict[str, Any]:
        body = json.dumps(document).encode()
        return dict(json.loads(self._request(path, body, "POST", Content_Type="application/json", **headers) or "{}"))


class Gitea(Product):
    """Commits are in the volume, and issues in PostgreSQL."""

    layer, image = "git", "gitea"
    REPOSITORY = f"/api/v1/repos/{USER}/notes"
    LOGIN = f"Basic {base64.b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}"

    def set_up(self) -> None:
        self._submit("/user/sign_up", user_name=USER, email=EMAIL, password=PASSWORD, retype=PASSWORD)
        if not self.shows(self.REPOSITORY, "notes"):
            self._post("/api/v1/user/repos", {"name": "notes", "auto_init": True}, Authorization=self.LOGIN)

    def write(self, text: str) -> Iterator[str]:
        # Each commit has its own branch: as on any server, a power cut can leave the lock file of a branch behind.
        commit = {"content": base64.b64encode(text.encode()).decode(), "new_branch": text}
        self._post(f"{self.REPOSITORY}/contents/note.txt", commit, Authorization=self.LOGIN)
        yield f"{self.REPOSITORY}/raw/note.txt?ref={text}"
        issue = self._post(f"{self.REPOSITORY}/issues", {"title": text}, Authorization=self.LOGIN)
        yield f"{self.REPOSITORY}/issues/{issue['number']}"

    def delete(self, paths: Iterable[str]) -> None:
        self._request(self.REPOSITORY, method="DELETE", Authorization=self.LOGIN)


class NodeRed(Product):
    """All flows are in one file in the volume, which is read only at the start."""

    layer, image = "flows", "node-red"

    def set_up(self) -> None:
        assert self.shows("/", "Node-RED")

    def write(self, text: str) -> Iterator[str]:
        yield f"/flow/{self._post('/flow', {'label': text, 'nodes': []})['id']}"

    def delete(self, paths: Iterable[str]) -> None:
        self._post("/flows", [])


class WordPress(Product):
    """Uploads are in the volume, and posts in MariaDB."""

    layer, image = "blog", "wordpress"
    API = "/index.php?rest_route=/wp/v2"

    def set_up(self) -> None:
        passwords = {"admin_password": PASSWORD, "admin_password2": PASSWORD}
        self._submit(
            "/wp-admin/install.php?step=2", weblog_title="Blog", user_name=USER, admin_email=EMAIL, **passwords
        )
        assert self._nonce

    @cached_property
    def _nonce(self) -> str:
        """Log in, and return the token for the API."""
        target = "/wp-admin/admin-ajax.php?action=rest-nonce"
        nonce = self._submit("/wp-login.php", log=USER, pwd=PASSWORD, redirect_to=target).decode()
        assert nonce.isalnum(), nonce
        return nonce

    def write(self, text: str) -> Iterator[str]:
        headers = {"Content_Type": "text/plain", "Content_Disposition": f'attachment; filename="{text}.txt"'}
        upload = json.loads(
            self._request(f"{self.API}/media", text.encode(), "POST", X_WP_Nonce=self._nonce, **headers)
        )
        yield urlsplit(upload["source_url"]).path
        post = self._post(f"{self.API}/posts", {"title": text, "status": "publish"}, X_WP_Nonce=self._nonce)
        yield f"{self.API}/posts/{post['id']}"

    def delete(self, paths: Iterable[str]) -> None:
        uploads = json.loads(self._request(f"{self.API}/media&per_page=100"))
        posts = [path for path in paths if path.startswith(self.API)]
        for path in (*posts, *(f"{self.API}/media/{upload['id']}" for upload in uploads)):
            self._request(f"{path}&force=true", method="DELETE", X_WP_Nonce=self._nonce)
