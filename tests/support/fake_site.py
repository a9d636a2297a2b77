"""A fake web site for the clients of a drill."""

import asyncio
import json
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.clients.http import HttpResponse
from holdfast.ssh.connection import UnansweredError
from holdfast.testing.drills.clients.shop import ORDERS_PATH


def answer(status: int, data: Any) -> HttpResponse:
    body = data if isinstance(data, bytes) else json.dumps(data).encode()
    return HttpResponse(status, {"x-served-by": "b"}, body)


@dataclass
class Site:
    """A site in memory: with or without a shop behind it, and with a page size of its own."""

    shop: bool = True
    page: int = 1000
    dead: bool = False
    orders: dict[str, int] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)

    async def ask(
        self, method: str, path: str, *, timeout_s: float, data: Any = None, headers: Mapping[str, str] | None = None
    ) -> HttpResponse:
        await asyncio.sleep(0)
        self.asked.append(f"{method} {path.split('?')[0]}")
        if self.dead:
            raise UnansweredError("silence")
        if path.startswith("/api") and not self.shop:
            return answer(404, {"error": "no such page"})
        if method == "POST":
            key = (headers or {})["Idempotency-Key"]
            return answer(201, {"id": self.orders.setdefault(key, len(self.orders) + 1)})
        if path.startswith(ORDERS_PATH):
            return self._listed(int(path.split("after=")[1].split("&")[0]), int(path.split("limit=")[1]))
        return answer(200, {"products": [1]} if path.startswith("/api") else b"<html>")

    def _listed(self, after: int, limit: int) -> HttpResponse:
        later = sorted((number, key) for key, number in self.orders.items() if number > after)
        page = later[: min(limit, self.page)]
        return answer(200, {"orders": [{"id": number, "idempotency_key": key} for number, key in page]})


@dataclass
class BusySite(Site):
    """A site with room for so many pages a second. It turns further readers away, or else answers nobody any more."""

    pages_per_s: float = 30
    collapses: bool = False
    _served_s: list[float] = field(default_factory=list)

    async def ask(self, method: str, path: str, *, timeout_s: float, **options: Any) -> HttpResponse:
        now_s = time.monotonic()
        self._served_s = [at_s for at_s in self._served_s if at_s > now_s - 0.2]
        is_full = len(self._served_s) >= 0.2 * self.pages_per_s
        self._served_s += [now_s] if self.collapses or not is_full else []
        if is_full and self.collapses:
            raise UnansweredError(f"no answer within {timeout_s:g} s")
        if is_full and method == "GET":
            return HttpResponse(503, {"x-holdfast-mode": "busy", "retry-after": "5"}, b"")
        return await super().ask(method, path, timeout_s=timeout_s, **options)

    async def close(self) -> None:
        pass
