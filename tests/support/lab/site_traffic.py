"""A cluster file with two sites, whose customers follow a DNS record."""

from tests.support.lab.edges import APP

NORTH, SOUTH, HERE = "10.93.0.11", "10.94.0.11", "10.93.0.1"
SPEC = f"""
name: follow
sites: {{north: {{}}, south: {{standby: true}}}}
hosts: {{a: {NORTH}, z: {{address: {SOUTH}, site: south}}}}
layers:
  edge: {{plain_http: serve, announce: {{dns: {HERE}, key: dns.key}}}}
  app: {APP}
"""
