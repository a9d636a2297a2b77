"""A cluster file with several applications."""

from functools import cache

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.parse import parse
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import Design, make_design
from tests.support.cluster_files import build_spec

TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100}
  app: {domains: [shop.example.org, www.example.org], source: shop, command: python3 -m shop}
  news: {kind: app, domains: [news.example.org], package: miniflux, command: miniflux, hosts: [a, b]}
  wiki: {kind: app, domains: [www.example.org], path: /wiki, source: wiki, command: python3 -m wiki}
  database: {}
"""


@cache
def design(text: str = TEXT) -> Design:
    return make_design(parse(text, "cluster.yaml", lambda path, _layer: path[0] * 64))


def refused(text: str) -> str:
    with pytest.raises(SpecError) as caught:
        build_spec(text)
    return str(caught.value)


def file(made: Design, member: str, path: str) -> str:
    parts = made.parts[Member(*member.split("@"))]
    return next(part.content for part in parts if isinstance(part, File) and part.path == path)
