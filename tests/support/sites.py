"""A cluster file with two sites."""

from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design

FILE = """
name: shop
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.91.0.11, b: 10.91.0.12, c: 10.91.0.13, z: {address: 10.92.0.11, site: south}}
layers:
  edge: {vip: 10.91.0.100, hosts: [a, b]}
  app: {source: shop, command: shop}
  database: {}
  cache: {}
"""


def design() -> Design:
    return build_design(FILE)
