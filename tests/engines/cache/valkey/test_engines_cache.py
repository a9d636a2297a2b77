"""What the contract cannot express of valkey: who watches, who leads after a start, what is remembered."""

import subprocess
from pathlib import Path

import pytest

from holdfast.config.spec import Spec
from holdfast.core.contract.kinds import CacheTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.templates import render
from holdfast.core.design.design import make_design
from holdfast.engines.cache import valkey
from holdfast.engines.cache.valkey.build import ACL_USERS
from holdfast.engines.cache.valkey.readings import violations
from holdfast.engines.cache.valkey.spec import min_replicas, quorum, sentinel_hosts
from tests.support.cluster_files import build_spec
from tests.support.databases import weaknesses_of

ZONES = {"a": "x", "b": "y", "c": "y", "d": "z", "e": "x"}


def cached(data: str) -> Spec:
    hosts = [f"  {name}: {{address: 10.5.0.{i}, zone: {zone}}}" for i, (name, zone) in enumerate(ZONES.items(), 1)]
    app = "  app: {hosts: [a, b, c, d, e], source: web, command: x}"
    text = "\n".join(["name: test", "hosts:", *hosts, "layers:", app, f"  cache: {{hosts: [{data}]}}"])
    return build_spec(text)


@pytest.mark.parametrize(
    ("data", "sentinels", "majority", "replicas"),
    [
        ("a", "", 1, 0),
        ("a, b", "abd", 2, 0),  # d: the first in a third zone
        ("b, c", "abc", 2, 0),
        ("a, b, c", "abc", 2, 1),
        ("a, b, c, d", "abcd", 3, 1),
    ],
)
def test_sentinels_can_form_a_majority(data: str, sentinels: str, majority: int, replicas: int) -> None:
    found = cached(data)
    layer = found.layers["cache"]
    assert "".join(sentinel_hosts(found, layer)) == sentinels
    assert (quorum(found, layer), min_replicas(layer)) == (majority, replicas)


@pytest.mark.parametrize(
    ("data", "what"),
    [
        ("a", "one host keeps the cache"),
        ("a, b", "a primary that is cut off keeps accepting writes"),
        ("a, b, c", "b, c share zone y"),
    ],
)
def test_weak_caches_are_foreseen(data: str, what: str) -> None:
    assert any(what in finding.message for finding in weaknesses_of(valkey.component, cached(data)))


def test_a_cache_over_three_zones_has_no_weakness() -> None:
    assert not weaknesses_of(valkey.component, cached("a, b, d"))


def test_a_host_that_only_watches_keeps_no_data() -> None:
    made = make_design(cached("a, b"))
    declared = {part.path for part in made.parts[Member("valkey", "d")] if isinstance(part, File)}
    assert "/etc/valkey/sentinel.base.conf" in declared
    assert "/etc/valkey/holdfast.conf" not in declared
    assert not [binding for binding in made.bindings if binding.server == Member("valkey", "d")]


def test_the_routers_check_may_do_what_it_asks_and_no_more() -> None:
    made = make_design(cached("a, b, c"))
    terms = made.declarations[Member("valkey", "a")].offers[0].terms
    assert isinstance(terms, CacheTerms)
    (login, welcome), (question, answer) = terms.checks
    assert (login, welcome) == ("AUTH probe @@cache/probe@@", "+OK")
    assert (question, answer) == ("DEL holdfast:check\r\nEXISTS holdfast:leaving\r\nQUIT", ":0\r\n:0")
    files = [part for part in made.parts[Member("valkey", "a")] if isinstance(part, File)]
    acl = next(part.content for part in files if part.path.endswith("users.acl"))
    rights = next(line.split()[4:] for line in acl.splitlines() if line.startswith("user probe "))
    keys = ["~holdfast:check", "~holdfast:leaving", "~holdfast:standby"]
    assert rights == ["resetkeys", "resetchannels", *keys, "-@all", "+ping", "+info", "+del", "+exists"]


def test_nobody_enters_as_the_default_user_who_may_do_everything() -> None:
    # Valkey 8.1 plays transactions of its append-only file back as that user, and drops what that one may not do.
    accepted = dict.fromkeys(ACL_USERS, ">x")
    acl = render(
        "holdfast.engines.cache.valkey", "users.acl.j2", accepted=accepted, check_keys="k", has_plain_clients=False
    )
    assert acl.splitlines()[0] == "user default off ~* &* +@all"


class Warned:
    """The sentinel's helper on host a with three servers, of which each says something when it is asked for its role.

    One whose words begin with "closed" hangs up on the first question, as a server does that is just promoted.
    """

    def __init__(self, folder: Path, **roles: str) -> None:
        (folder / "base.conf").write_text("port 0\nsentinel auth-pass cache word\nsentinel parallel-syncs cache 1\n")
        source = render(
            "holdfast.engines.cache.valkey",
            "warned.sh.j2",
            own="a",
            names={"port": 6379, "group": "cache", "sentinel_settings": folder / "base.conf", "folder": "/nowhere"},
            replicas=["a", "b", "c"],
        )
        said = "".join(f'{name}) words="{words}" ;;\n' for name, words in roles.items())
        fake = f"""#!/bin/sh
[ "$REDISCLI_AUTH" = word ] || exit 1
case "$*" in
*--no-auth-warning) while read -r line; do echo "$* $line" >> {folder}/told; done; exit ;;
*KILL*) echo "$*" >> {folder}/told; exit ;;
*"CLIENT LIST TYPE replica"*) printf 'id=7 addr=b:1234 fd=9\\nid=8 addr=c:77 fd=8\\nid=9 addr=bb:1 fd=7\\n'; exit ;;
esac
case $2 in {said}esac
case $words in closed*) [ -e {folder}/hung-up ] || {{ touch {folder}/hung-up; exit 1; }} ;; esac
echo "${{words#closed }}"
"""
        # No question is given up: what takes too long here says something of this computer only.
        patient = '#!/bin/sh\nshift\nexec "$@"\n'
        for name, text in {"warned": source, "valkey-cli": fake, "timeout": patient}.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o755)
        self.folder = folder

    def told(self, warning: str, of: str) -> list[str]:
        """Return who was told what after a warning of the sentinel."""
        argv = [str(self.folder / "warned"), warning, of]
        subprocess.run(argv, env={"PATH": f"{self.folder}:/usr/bin:/bin"}, check=True, timeout=60)
        told = self.folder / "told"
        lines = told.read_text().splitlines() if told.exists() else []
        return [f"{line.split()[1]}: {line.partition('--no-auth-warning ')[2]}" for line in lines]


B_FOR_A = "slave b:6379 b 6379 @ cache a 6379"


@pytest.mark.parametrize("promoted", ["master\n0", "closed master\n0"])
def test_the_other_replica_is_told_of_a_new_primary(tmp_path: Path, promoted: str) -> None:
    warned = Warned(tmp_path, a="", b=promoted, c="slave\na\n6379")
    assert warned.told("+selected-slave", B_FOR_A) == ["c: REPLICAOF b 6379"]


@pytest.mark.parametrize("role", ["slave\nelsewhere\n6379", "master\n0", ""])
def test_who_follows_somebody_else_is_left_alone(tmp_path: Path, role: str) -> None:
    warned = Warned(tmp_path, a="", b="master\n0", c=role)
    assert warned.told("+selected-slave", B_FOR_A) == []


def test_nobody_follows_a_replica_that_was_not_promoted(tmp_path: Path) -> None:
    warned = Warned(tmp_path, a="", b="slave\na\n6379", c="slave\na\n6379")
    assert warned.told("+selected-slave", B_FOR_A) == []


def test_a_primary_does_not_count_a_silent_replica_any_more(tmp_path: Path) -> None:
    warned = Warned(tmp_path)
    assert warned.told("+sdown", B_FOR_A) == ["a: CLIENT KILL ID 7"]


@pytest.mark.parametrize(
    ("warning", "of"),
    [
        ("+sdown", "slave b:6379 b 6379 @ cache c 6379"),
        ("+sdown", "master cache a 6379"),
        ("+sdown", "sentinel 0123 b 26379 @ cache a 6379"),
        ("-sdown", B_FOR_A),
        ("+odown", "master cache a 6379 #quorum 2/2"),
    ],
)
def test_other_warnings_tell_nobody(tmp_path: Path, warning: str, of: str) -> None:
    warned = Warned(tmp_path, a="", b="master\n0", c="slave\na\n6379")
    assert warned.told(warning, of) == []


def test_only_primaries_that_accept_writes_are_a_violation() -> None:
    def leading(**writes: str) -> dict[Member, Reading]:
        return {
            Member("valkey", host): Reading(State.OK, "primary", facts={"accepts_writes": accepts})
            for host, accepts in writes.items()
        }

    assert not violations(leading(a="yes", b="no"))
    assert violations(leading(a="yes", b="yes")) == ("the caches on a and b accept writes at the same time",)
