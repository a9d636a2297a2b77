"""The monthly prices of servers and storage: a small table that the user may override."""

import re
from datetime import date
from pathlib import Path
from typing import Annotated

from pydantic import Field

from holdfast.config import yamltext
from holdfast.config.errors import LocatedError, SpecError
from holdfast.config.fields import Section
from holdfast.config.load import cluster_text
from holdfast.config.parse import locate_problems
from holdfast.config.sources.named_paths import refuse_stray_link
from holdfast.config.validation.fields import validate
from holdfast.core.contract.templates import render
from holdfast.features.init.planning.parsers import Money

PRICES_FILE = "prices.yaml"
# The text of the built-in price table.
PRICES = render(__package__, "prices.yaml.j2")
# Entries that a table may omit; they default to the built-in prices.
_OPTIONAL = {"floating_address", "local_disk_gb", "own_disk_gb", "dedicated", "bucket_gb", "digitalocean"}
# Tables from before version 2.0 also have these prices of hosting services.
_UNUSED = ("shared", "managed")
_AMBIGUOUS_PRICE_HINT = "write it without the dot, or with two decimals"
Price = Annotated[float, Field(ge=0, le=1e9)]


class ServerClass(Section):
    """An available server size, excluding its disk."""

    processors: int = Field(ge=1, le=4096)
    memory_gb: int = Field(ge=1, le=65536)
    price: Price


class Prices(Section):
    """The price table; the template prices.yaml.j2 explains each entry."""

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
    bucket_gb: Price
    digitalocean: Price
    own: Price
    hyperscaler: Price
    hour: Price

    def format_price(self, price: float) -> str:
        """Format a price with the currency of this table."""
        return str(Money(price, self.currency))

    def convert(self, money: Money) -> float:
        """Convert an amount to the currency of this table."""
        return money.amount if money.currency in ("", self.currency) else money.amount * self.rates[money.currency]

    def format_with_conversion(self, money: Money) -> str:
        """Format an amount as it was given, followed by its conversion if it is in another currency."""
        converted_text = self.format_price(self.convert(money))
        return converted_text if money.currency in ("", self.currency) else f"{money} (about {converted_text})"


def read_prices(text: str = PRICES, file: str = "prices") -> Prices:
    """Parse a price table from YAML; ``file`` is the file name shown in error messages. Raises SpecError."""
    root, syntax_errors = yamltext.read(text, file)
    if syntax_errors or root is None or not isinstance(root.value, dict):
        raise SpecError(syntax_errors or [LocatedError(file, 1, 1, "this file contains no prices", "remove it")])
    known_keys = frozenset((*Prices.model_fields, *ServerClass.model_fields))
    defaults = {} if text == PRICES else read_prices().model_dump(include=_OPTIONAL)
    entries = {key: value for key, value in yamltext.to_plain_data(root).items() if key not in _UNUSED}
    prices, field_errors = validate(Prices, defaults | entries, (), lambda _: known_keys, {})
    errors = [*locate_problems(text, file, field_errors)]
    for line_number, line in enumerate(text.splitlines(), start=1):
        # Reject a price such as 1.200. YAML reads it as 1.2, but in many countries it means 1200.
        if price := re.search(r"(?<= )[1-9][0-9]{0,2}\.[0-9]{3}\b", line.partition("#")[0]):
            errors.append(
                LocatedError(
                    file, line_number, price.start() + 1, f"{price[0]} can be read in two ways", _AMBIGUOUS_PRICE_HINT
                )
            )
    if prices is None or errors:
        raise SpecError(errors)
    return prices


def load_prices(file: Path) -> Prices:
    """Load the price table next to the cluster file ``file``, or the built-in one. Raises SpecError."""
    refuse_stray_link(file.parent, PRICES_FILE)
    path = file.parent / PRICES_FILE
    return read_prices(cluster_text(path), str(path)) if path.exists() else read_prices()
