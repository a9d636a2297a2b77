"""``announce.py announce|dry-run SETTINGS``: leads customers here if they belong here, or tries whether it could.

Why either one failed is kept in the state folder, in a file with its name, until it succeeds.
"""

import os
import re
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from holdfast.host import commands, records

TIMEOUT_S = 30.0
# A busy holder may lose the floating address for a moment. The provider should not hear of that.
SETTLE_S = 1.0
TTL_S = 30


@dataclass(frozen=True, slots=True)
class Settings:
    """What the design tells it.

    ``in_charge``: the file that holds the term while this site is in charge; "" without sites. ``addresses``: where
    customers must go. ``contested``: only the one among several hosts that holds the address may announce.
    """

    state: str
    key: str
    site: str
    in_charge: str
    host: str
    addresses: list[str]
    contested: bool
    command: str
    dry_run: str
    dns: str
    names: list[str]


def claim(settings: Settings) -> str | None:
    """Return the term in which customers belong here, "" without sites; None when they belong elsewhere."""
    holder = ("ip", "address", "show", "to", settings.addresses[0])
    if settings.contested and not commands.output(holder, TIMEOUT_S):
        return None
    try:
        return Path(settings.in_charge).read_text().strip() if settings.in_charge else ""
    except FileNotFoundError:
        return None


def updates(settings: Settings, dry: bool) -> str:
    """Return the input of nsupdate: one atomic update for each name, as they may be in different zones."""
    lines = [f"server {settings.dns}"]
    for name in settings.names:
        added = (f"update add {name}. {TTL_S} A {address}" for address in settings.addresses)
        # Deleting a record that does not exist changes nothing, but needs the same key and the same permission.
        lines += [f"update delete {name}. A 0.0.0.0"] if dry else [f"update delete {name}. A", *added]
        lines.append("send")
    return "\n".join(lines) + "\n"


def attempt(settings: Settings, term: str, dry: bool) -> str:
    """Run the hook once; return why it failed, "" when it did not."""
    shell = ("sh", "-ec", settings.dry_run if dry else settings.command)
    argv, stdin = (("nsupdate", "-v", "-k", settings.key), updates(settings, dry)) if settings.dns else (shell, "")
    environment = os.environ | {
        "HOLDFAST_SITE": settings.site,
        "HOLDFAST_TERM": term,
        "HOLDFAST_HOST": settings.host,
        "HOLDFAST_ADDRESS": settings.addresses[0],
        "HOLDFAST_KEY_FILE": settings.key,
    }
    # A group of its own: the timeout also ends its children, which might otherwise move the address much later.
    done = commands.run(argv, TIMEOUT_S, feed=stdin, env=environment, process_group=0).as_text()
    if done.ok:
        return ""
    return last_words(done.stderr or done.stdout, Path(settings.key).read_text()) or f"exit code {done.exit_code}"


def last_words(output: str, key: str) -> str:
    """Return the last line of an output, without any long word of the key file."""
    for word in re.findall(r"[\w+/.-]{12,}", key):
        output = output.replace(word, "***")
    return output.strip().rpartition("\n")[2][:300]


def announce(settings: Settings) -> str:
    """Lead customers here if they belong here; return why that failed, "" when all is well.

    A contested address is announced again each time: a host that was cut off may have claimed it meanwhile.
    """
    done = Path(settings.state, "done")
    if settings.contested and claim(settings) is not None:
        time.sleep(SETTLE_S)
    if (term := claim(settings)) is None:
        done.unlink(missing_ok=True)
        return ""
    wanted = f"{term} {settings}"
    is_news = not done.exists() or done.read_text() != wanted
    if (is_news or settings.contested) and (failure := attempt(settings, term, dry=False)):
        return failure
    if is_news:
        done.write_text(wanted)
        print(f"customers are led to {', '.join(settings.addresses)}")
    return ""


def main(verb: str, file: str) -> int:
    """Return 1 when systemd must start it again."""
    settings = records.read(Settings, Path(file))
    Path(settings.state).mkdir(mode=0o700, exist_ok=True)
    dry, before = verb == "dry-run", claim(settings)
    failure = attempt(settings, "", dry=True) if dry else announce(settings)
    Path(settings.state, verb).write_text(failure)
    if failure:
        print(f"{verb} failed: {failure}")
    # A path unit misses what changes while its service runs.
    return int(not dry and (bool(failure) or claim(settings) != before))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
