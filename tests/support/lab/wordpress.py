"""A WordPress user who logs in and edits."""

import json
import ssl
from http.cookiejar import CookieJar
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, HTTPSHandler, Request, build_opener


class Editor:
    """Somebody who is logged in and writes."""

    def __init__(self, url: str, authority: Path, password: str) -> None:
        self.url = url
        secure = HTTPSHandler(context=ssl.create_default_context(cafile=authority))
        self._browser = build_opener(secure, HTTPCookieProcessor(CookieJar()))
        self.ask("/wp-login.php")
        login = {"log": "admin", "pwd": password, "redirect_to": f"{url}/wp-admin/", "testcookie": 1}
        self.ask("/wp-login.php", urlencode(login).encode())
        self._nonce = self.ask("/wp-admin/admin-ajax.php?action=rest-nonce").decode()

    def ask(self, path: str, data: bytes | None = None, **headers: str) -> bytes:
        """Return the body of an answer; raises HTTPError for another status than 200."""
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        answer: bytes = self._browser.open(Request(f"{self.url}{path}", data, named), timeout=20).read()
        return answer

    def is_logged_in(self) -> bool:
        """Tell whether WordPress still knows who asks."""
        return b"wp-admin-bar" in self.ask("/wp-admin/")

    def upload(self, name: str, picture: bytes) -> str:
        """Upload a picture; return its path on the site."""
        found = self._send("media", picture, "image/png", Content_Disposition=f'attachment; filename="{name}"')
        return str(found["source_url"]).removeprefix(self.url)

    def write(self, text: str) -> int:
        """Keep a half-written post; return its number."""
        draft = json.dumps({"title": "Later", "content": text, "status": "draft"}).encode()
        return int(self._send("posts", draft, "application/json")["id"])

    def _send(self, kind: str, data: bytes, content: str, **headers: str) -> dict[str, Any]:
        path = f"/index.php?rest_route=/wp/v2/{kind}"
        answer: dict[str, Any] = json.loads(
            self.ask(path, data, Content_Type=content, X_WP_Nonce=self._nonce, **headers)
        )
        return answer
