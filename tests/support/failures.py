"""A cluster file for tests of the failure model."""

from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design

TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100}
  app: {source: shop, command: python3 -m shop}
  database: {}
  cache: {}
"""


def design(text: str = TEXT) -> Design:
    return build_design(text)
