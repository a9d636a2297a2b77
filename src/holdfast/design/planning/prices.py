"""What servers and storage cost a month: a small table that the user may change."""

import re
from datetime import date
from pathlib import Path
from typing import Annotated

from pydantic import Field

from holdfast.design import yamltext
from holdfast.design.errors import Located, SpecError
from holdfast.design.field_validation import validate
from holdfast.design.load import cluster_text
from holdfast.design.parse import located
from holdfast.design.planning.parsers import Money
from holdfast.model.fields import Section
from holdfast.model.templates import render

PRICES_FILE = "prices.yaml"
PRICES = render(__package__, "prices.yaml.j2")
# A table may leave these out, and then gets the usual prices for them.
_OPTIONAL = {"floating_address", "local_disk_gb", "own_disk_gb", "dedicated", "shared", "bucket_gb", "digitalocean"}
_NOTATION = "write it without the dot, or with two decimals"
Price = Annotated[float, Field(ge=0, le=1e9)]


class ServerClass(Section):
    """A size of server that can be had, without its disk."""

    processors: int = Field(ge=1, le=4096)
    memory_gb: int = Field(ge=1, le=65536)
    price: Price


class Prices(Section):
    """The table; `PRICES` explains each entry."""

    date: date
    currency: str = Field(pattern="^[A-Z]{3}$")
    rates: dict[Annotated[str, Field(pattern="^(EUR|USD|GBP|CHF)$")], Price] = Field(min_length=4)
    servers: tuple[ServerClass, ...] = Field(min_length=1)
    disk_gb: Price
    storage_gb: Price
    balancer: Price
    floating_address: Price
    local_disk_gb: Price
    own_disk_gb: Price
    dedicated: Price
    shared: Price
    bucket_gb: Price
    digitalocean: Price
    own: Price
    hyperscaler: Price
    managed: Price
    hour: Price

    def money(self, price: float) -> str:
        """Return a price with the currency of this table."""
        return str(Money(price, self.currency))

    def converted(self, money: Money) -> float:
        """Return an amount in the currency of this table."""
        return money.amount if money.currency in ("", self.currency) else money.amount * self.rates[money.currency]

    def in_words(self, money: Money) -> str:
        """Return an amount as it was given, and converted if it is in another currency."""
        ours = self.money(self.converted(money))
        return ours if money.currency in ("", self.currency) else f"{money} (about {ours})"


def read_prices(text: str = PRICES, file: str = "prices") -> Prices:
    """Return the table in a YAML text; ``file`` is its name in problems. Raises SpecError."""
    root, malformed = yamltext.read(text, file)
    if malformed or root is None or not isinstance(root.value, dict):
        raise SpecError(malformed or [Located(file, 1, 1, "this file contains no prices", "remove it")])
    known = frozenset((*Prices.model_fields, *ServerClass.model_fields))
    usual = {} if text == PRICES else read_prices().model_dump(include=_OPTIONAL)
    found, faults = validate(Prices, usual | yamltext.plain(root), (), lambda _: known, {})
    wrong = [*located(text, file, faults)]
    for at, line in enumerate(text.splitlines(), start=1):
        # To YAML, 1.200 is 1.2; to many people it is 1200.
        if price := re.search(r"(?<= )[1-9][0-9]{0,2}\.[0-9]{3}\b", line.partition("#")[0]):
            wrong.append(Located(file, at, price.start() + 1, f"{price[0]} can be read in two ways", _NOTATION))
    if found is None or wrong:
        raise SpecError(wrong)
    return found


def load_prices(file: Path) -> Prices:
    """Return the prices beside a cluster file, else the usual ones. Raises SpecError."""
    path = file.parent / PRICES_FILE
    return read_prices(cluster_text(path), str(path)) if path.exists() else read_prices()
