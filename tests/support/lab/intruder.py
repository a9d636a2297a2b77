"""A stranger who has a shell as one application, and tries what another one has on the same server."""

import shlex

from tests.support.lab.cluster import LabCluster

# Where clouds tell every program the keys of the machine. Whoever reaches it reaches sshd there.
METADATA = "169.254.169.254"
SESSION = "session:of-an-administrator"


def reaches(address: str, port: int) -> str:
    """Return a command that succeeds when a port can be reached."""
    return f"timeout 3 bash -c ': <>/dev/tcp/{address}/{port}'"


def cache(*words: str) -> str:
    """Return a command for the cache that an application is told of."""
    return f'valkey-cli --cacert /etc/holdfast/ca.crt -u "${{CACHE_URL%%\\?*}}" {shlex.join(words)}'


def opened(cluster: LabCluster, host: str, who: str, tries: dict[str, str]) -> set[str]:
    """Return which tries succeed for an application, or for root, on a host."""
    script = "".join(f"({command}) >/dev/null 2>&1 && echo '{what}'\n" for what, command in tries.items())
    shell = ("bash", "-c", f"{script}true")
    runner = () if who == "root" else (f"/usr/local/lib/holdfast/{who}-run", "/")
    return set(cluster.inside(host, *runner, *shell).splitlines())


def refuse_to_each_other(cluster: LabCluster, host: str, intruder: str) -> None:
    """Fail when an application opens anything of the application ``app``, or when its owner cannot."""
    address = cluster.design.spec.host(host).address
    account = intruder.replace("-", "_")
    process = cluster.inside(host, "systemctl", "show", "--value", "--property=MainPID", "app.service").strip()
    own = {
        "release": "ls /opt/holdfast/app/current/",
        "files": "cat /var/lib/app/letter",
        "process": f"grep -q DATABASE_URL /proc/{process}/environ",
        "database": f'psql -Atc "select 1" "$(echo "$DATABASE_URL" | sed "s,/{account}?,/app?,")" | grep 1',
        "session": f"{cache('KEYS', 'session:*')} | grep {SESSION}",
        "way to its cache": reaches("127.0.0.1", 5002),
        "its port, as if from the edge": f"curl -fsm 3 -H 'X-Forwarded-For: 10.0.0.1' http://{address}:8000/healthz",
    }
    of_root = {
        "environment": "cat /etc/holdfast/app.env",
        "journal": "journalctl --quiet --lines=1 --unit=app.service | grep .",
        "dcs": reaches(address, 2379),
        "settings of the database": reaches(address, 8008),
        "cache server": reaches(address, 6379),
        "keys of the machine": reaches(METADATA, 22),
    }
    prepared = {"letter": "echo dear >/var/lib/app/letter", "session": cache("SET", SESSION, "1")}
    assert opened(cluster, host, "app", prepared) == {*prepared}
    cluster.inside(host, "ip", "address", "add", f"{METADATA}/32", "dev", "lo")
    try:
        assert opened(cluster, host, "app", own) == {*own}
        assert opened(cluster, host, "root", of_root) == {*of_root}
        assert opened(cluster, host, intruder, own | of_root) == set()
    finally:
        cluster.inside(host, "ip", "address", "del", f"{METADATA}/32", "dev", "lo")
    assert takes_visitors(cluster, host, "app")
    assert not takes_visitors(cluster, host, intruder)


def takes_visitors(cluster: LabCluster, host: str, who: str) -> bool:
    """Tell whether somebody who listens on the port of ``app`` is heard; it is free on loopback."""
    listen = f"/usr/local/lib/holdfast/{who}-run / timeout 30 python3 -m http.server --bind 127.0.0.1 8000"
    look = "ss -Hltnp src 127.0.0.1:8000"
    script = f"""
{listen} >/dev/null 2>&1 &
until {look} | grep -q pid=; do sleep 0.1; done
curl -fsm 2 -o /dev/null http://127.0.0.1:8000/ && echo heard
kill $({look} | grep -o 'pid=[0-9]*' | cut -d= -f2)
wait
"""
    return "heard" in cluster.inside(host, "bash", "-c", script)
