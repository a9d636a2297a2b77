"""A cluster file whose floating address is moved by a command that calls this computer."""

from tests.support.lab.edges import APP

HOSTS = {"a": "10.93.0.11", "b": "10.93.0.12"}
VIP, API, PORT = "10.94.0.100", "10.93.0.1", 8093
ASK = f'curl -fsS -H @"$HOLDFAST_KEY_FILE" {API}:{PORT}'
SPEC = f"""
name: cloud
hosts: {HOSTS}
layers:
  edge:
    vip: {VIP}
    announce:
      command: {ASK}/$HOLDFAST_ADDRESS/$HOLDFAST_HOST
      dry_run: {ASK}
      key: token
  app: {APP}
"""
