"""The log line that shows, in the timeline of a failover, when HAProxy began to route clients to the new leader."""

from holdfast.components.haproxy.build import UNIT
from holdfast.model.fault import Milestone

MILESTONES = (Milestone("route", UNIT, r"Server (sql_leader[a-z0-9-]*|cache_primary)/\S+ is UP"),)
