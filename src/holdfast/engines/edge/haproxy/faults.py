"""The log line that shows, in the timeline of a failover, when HAProxy began to route clients to the new leader."""

from holdfast.core.contract.hooks.faults import Milestone
from holdfast.engines.edge.haproxy.build import UNIT

MILESTONES = (Milestone("route", UNIT, r"Server (sql_leader[a-z0-9-]*|cache_primary)/\S+ is UP"),)
