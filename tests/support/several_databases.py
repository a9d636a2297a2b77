"""A cluster file with several databases."""

from functools import cache

from holdfast.config.parse import parse
from holdfast.core.design.design import Design, make_design

TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  shop: {kind: app, domains: [shop.example.org], source: shop, command: python3 -m shop, database: database}
  news: {kind: app, domains: [news.example.org], package: miniflux, command: miniflux, database: newsdb}
  database: {}
  newsdb: {kind: database}
"""


@cache
def design(text: str = TEXT) -> Design:
    return make_design(parse(text, "cluster.yaml", lambda path, _layer: path[0] * 64))
