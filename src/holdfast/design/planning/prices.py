"""What servers and storage cost a month: a small table that the user may change."""

from collections.abc import Iterator
from datetime import date
from typing import Annotated

from pydantic import Field

from holdfast.design import yamltext
from holdfast.design.errors import Located, SpecError
from holdfast.design.field_validation import validate
from holdfast.design.parse import located
from holdfast.design.planning.answers import Money
from holdfast.design.planning.units import number
from holdfast.model.fields import Section, WordError

PRICES = """\
# Prices a month, without tax and without fees for traffic. They are rough estimates, not quotes:
# put in your provider's prices and today's date, and run `holdfast init` again.
date: 2026-12-25
currency: EUR
# For a budget in another currency: what one unit of it is worth in the currency above.
rates: {EUR: 1, USD: 0.9, GBP: 1.15, CHF: 1.05}

# The servers to choose from, as rented from a hosting company.
servers:
  - {processors: 2, memory_gb: 4, price: 12}
  - {processors: 2, memory_gb: 8, price: 20}
  - {processors: 4, memory_gb: 8, price: 25}
  - {processors: 4, memory_gb: 16, price: 40}
  - {processors: 8, memory_gb: 16, price: 50}
  - {processors: 8, memory_gb: 32, price: 80}
  - {processors: 16, memory_gb: 32, price: 100}
  - {processors: 16, memory_gb: 64, price: 160}
  - {processors: 32, memory_gb: 64, price: 200}
  - {processors: 32, memory_gb: 128, price: 320}
  - {processors: 64, memory_gb: 256, price: 640}
disk_gb: 0.05           # one GB of SSD
storage_gb: 0.01        # one GB of off-site backups
balancer: 10            # the provider's load balancer, or DNS with health checks
floating_address: 4     # at Hetzner or DigitalOcean
own_disk_gb: 0.004      # one GB of mirrored SSD that you buy, over five years
shared: 8               # shared hosting for one small site

# The prices of servers are multiplied by:
own: 1.5                # for your own servers: bought over five years, with power and room
hyperscaler: 3          # at AWS, Azure or Google
managed: 2              # for servers that a provider looks after

# An hour of work. It decides between alternatives, and does not count against your budget.
hour: 90
"""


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
    floating_address: Price = 4
    own_disk_gb: Price = 0.004
    shared: Price = 8
    own: Price
    hyperscaler: Price
    managed: Price
    hour: Price

    def money(self, price: float) -> Money:
        """Return a price with the currency of this table."""
        return Money(price, self.currency)

    def converted(self, money: Money) -> Money:
        """Return an amount in the currency of this table."""
        rate = 1 if money.currency in ("", self.currency) else self.rates[money.currency]
        return Money(money.amount * rate, self.currency)

    def in_words(self, money: Money) -> str:
        """Return an amount as it was given, and converted if it is in another currency."""
        ours = self.converted(money)
        return str(ours) if money.currency in ("", self.currency) else f"{money} (about {ours})"


def read_prices(text: str = PRICES, file: str = "prices") -> Prices:
    """Return the table in a YAML text; ``file`` is its name in problems. Raises SpecError."""
    root, malformed = yamltext.read(text, file)
    if malformed or root is None or not isinstance(root.value, dict):
        raise SpecError(malformed or [Located(file, 1, 1, "this file contains no prices", "remove it")])
    known = frozenset((*Prices.model_fields, *ServerClass.model_fields))
    found, faults = validate(Prices, yamltext.plain(root), (), lambda _: known, {})
    wrong = [*located(text, file, faults)] or [*_ambiguous(root, file)]
    if found is None or wrong:
        raise SpecError(wrong)
    return found


def _ambiguous(node: yamltext.Node, file: str) -> Iterator[Located]:
    """Yield prices such as 1.200, which is 1.2 to YAML and 1200 to many people."""
    if isinstance(node.value, yamltext.Fraction):
        try:
            number(node.value.written)
        except WordError as error:
            yield Located(file, node.at.line, node.at.column, str(error), error.hint)
    elif isinstance(node.value, dict | tuple):
        for each in [it.node for it in node.value.values()] if isinstance(node.value, dict) else node.value:
            yield from _ambiguous(each, file)
