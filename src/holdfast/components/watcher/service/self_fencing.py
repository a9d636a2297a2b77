"""Self-fencing: a leader that reaches neither a majority of the hosts nor the dcs answers no client.

The others may have deposed it. What clients read there from then on could be older than what they have read
elsewhere, or be taken back later. Its clients wait meanwhile (packets are dropped, nothing is refused): when it leads
on, they go on. Only the database's port is closed; its manager is on the same host and uses a socket in a folder.
"""

import time
from pathlib import Path

from holdfast.host.killing import end
from holdfast.host.peers import TROUBLE

from .fencing import load_rules, removal, titled
from .heartbeats import NAMED_S, Heartbeats
from .local import Local, Say
from .settings import Settings, table

TABLE = table("self_fence")
# Less than the time after which others may act (heartbeats.GONE_S), more than a few lost datagrams.
ALONE_S = 0.8
STEP_S, ROLE_S = 0.05, 0.5
# While all peers are heard there is no hurry.
CALM_STEP_S = 0.2
# So long after the dcs took the lead away, the database's own manager has stopped it, if it works at all. An election
# takes longer. A host that stood still meanwhile handed nothing over: another leads, and its database must not go on.
DEPOSED_S = 1.0
# So long without a word of anybody, while this service itself runs as it should: others are electing by now.
HOPE_S = 0.5
# A leader that reaches the dcs, but for so much longer no majority, gives the lead up: 3 s are no passing trouble.
ISOLATED_S = 3.0 - ALONE_S
# It receives the WAL of a leader: what nobody else had was taken back, and it says nothing that is old for long.
FOLLOWS = ("replica", "streaming")


class SelfFencing:
    """Whether this host's database is kept from its clients, and what that depends on.

    ``leading``: this host's database was the leader when last heard of. ``acts``: early failover is possible at all.
    ``confirmed``: when the last look into the dcs began that showed this host leading, on the monotonic clock.
    ``stop_at``: when a database that another one replaced is stopped, if it is still writable; 0.0 for never.
    ``since``: when clients were shut out, 0.0 while they are not. ``near_at``: when a majority of the hosts was last
    reached, or this program itself was stopped.
    """

    def __init__(self, settings: Settings, heartbeats: Heartbeats, local: Local, say: Say) -> None:
        self.settings, self.heartbeats, self.local, self.say = settings, heartbeats, local, say
        self.leading = self.deposed = self.acts = False
        self.confirmed = self.since = self.asked = self.stop_at = 0.0
        self.near_at = time.monotonic()
        self.times = self.stops = self.stops_seen = 0

    def looked(self, begun: float, leader: str, acts: bool) -> None:
        """Take note of a look into the dcs that began at a moment: who leads ("" for nobody)."""
        self.acts = acts
        if leader == self.heartbeats.name:
            self.leading, self.deposed, self.confirmed = True, False, begun
        elif self.leading and not self.deposed:
            replaced = leader != "" and self.heartbeats.slept_since(self.confirmed)
            self.deposed, self.confirmed = True, 0.0
            self.stop_at = begun if replaced else begun + DEPOSED_S

    def entitled(self, now: float) -> bool:
        """Return whether nobody else can lead yet: deposing takes a majority that has long not heard this host."""
        return self.heartbeats.reaches_majority(ALONE_S) or now - self.confirmed < ALONE_S

    def isolated(self, now: float) -> bool:
        """Return whether this leader has so long not reached a majority that it is better to give the lead up."""
        return self.leading and now - self.near_at >= ISOLATED_S

    def step(self, now: float) -> None:
        """Shut clients out or let them in again, when it is time for that."""
        if self.heartbeats.reaches_majority(ALONE_S) or self.heartbeats.stops != self.stops_seen:
            self.near_at, self.stops_seen = now, self.heartbeats.stops
        if self.deposed and self.acts and 0.0 < self.stop_at <= now:
            self.stop_at = 0.0
            self._stop("the dcs says that this host leads no longer, but its database was not stopped")
        if self.since and self.stops == self.heartbeats.stops and now - self.since >= self._hope_s():
            self.stops = -1
            if not self.heartbeats.reached_since(self.since):
                self._stop("nobody is reached from here any more")
        if self.leading and (self.since or self.deposed) and now - self.asked >= ROLE_S:
            self.asked = now
            if self._standing() == FOLLOWS:
                self.leading = self.deposed = False
        if self.since and not self.leading:
            self._end("the database here follows another leader now: clients are let in again")
        elif self.since and self.confirmed > self.since:
            self._end("the dcs says that this host still leads: clients are let in again")
        elif not self.since and self.leading and self.acts and not self.entitled(now):
            self._begin(now)

    def _hope_s(self) -> float:
        """A mute host notices later than one that is cut off: the others go on naming it for `NAMED_S`."""
        is_mute = any(at > self.since for at in self.heartbeats.named.values())
        return HOPE_S - NAMED_S if is_mute else HOPE_S

    def _begin(self, now: float) -> None:
        load_rules(rules(self.settings.database.port))
        self.since, self.heartbeats.alone, self.stops = now, True, self.heartbeats.stops
        self.times += 1
        self.say("no majority of the hosts and no dcs is reached from here: another may lead, clients must wait")

    def _end(self, why: str) -> None:
        load_rules(removal(TABLE))
        self.since, self.heartbeats.alone = 0.0, False
        self.say(why)

    def _stop(self, why: str) -> None:
        """Stop a database that is still writable: another leads, or soon will. What it acknowledged is safe."""
        database = self.settings.database
        if self.local.pid and not titled(database.recovering):
            self.say(f"{why}: stopping the database")
            self.say(end(self.local.pid, Path(database.pid_file)))

    def _standing(self) -> tuple[str, str]:
        """Return the role of this host's database, and whether it receives the WAL of a leader."""
        try:
            found = self.local.api("GET", self.settings.database.status_path)
            return str(found.get("role")), str(found.get("replication_state"))
        except (*TROUBLE, AttributeError):
            return "", ""


def rules(port: int) -> str:
    """Return the rules as nft reads them."""
    owner = 'comment "holdfast-watch: this leader may have been deposed"'
    return (
        f"{removal(TABLE)}table inet {TABLE} {{\n"
        f" chain input {{ type filter hook input priority -10; policy accept;\n"
        f"  tcp dport {port} counter drop {owner}\n }}\n}}\n"
    )


def watch_self_fencing(own: SelfFencing) -> None:
    """Shut clients out while that is needed, for ever. A thread of its own: a silent dcs must not delay it."""
    while True:
        if own.heartbeats.odd.wait(CALM_STEP_S):
            time.sleep(STEP_S)
        own.step(time.monotonic())
