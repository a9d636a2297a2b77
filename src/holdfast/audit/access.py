"""Who may log in, and who can read secrets. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from holdfast.audit.facts import Account, Facts, Key
from holdfast.audit.result import AuditFinding, Check, Login, Severity, Unknown
from holdfast.design.design import Design
from holdfast.model.parts import File, values_in
from holdfast.model.ssh import Ssh
from holdfast.model.ssh_keys import fingerprint
from holdfast.model.warnings import KEYS_ONLY, PASSWORD_LOGIN

SECRETS, ACCOUNTS, SSH = "files with secrets", "accounts and keys", "SSH"
RSA_BITS = 2048


def secret_files(design: Design, host: str) -> dict[str, File]:
    """Return the files of a host that hold secrets, by path."""
    names = {each.name for each in design.secrets()}
    return {
        part.path: part
        for member in design.on(host)
        for part in design.parts[member]
        if isinstance(part, File)
        and (part.sensitive or any(name in names or name.endswith(".key") for name in values_in(part.content)))
    }


def judge(host: str, facts: Facts, wanted: Mapping[str, File]) -> Iterator[AuditFinding]:
    """Yield what is wrong on one host; ``wanted``: its files with secrets, as they shall be."""
    yield from _files(host, facts, wanted)
    yield from _accounts(host, facts.accounts)
    yield from _ssh(host, facts.ssh)


def _files(host: str, facts: Facts, wanted: Mapping[str, File]) -> Iterator[AuditFinding]:
    for path, found in facts.secrets.items():
        part, mode = wanted[path], found.mode
        if found.open:
            severity, what = Severity.HIGH, "can be read by every user and service of the server"
        elif mode & ~part.mode or found.owner != part.owner:
            severity, what = Severity.MEDIUM, "has wider permissions than it should"
        else:
            continue
        evidence = f"{found.owner} {mode:04o} instead of {part.owner} {part.mode:04o}"
        yield AuditFinding(
            SECRETS, path, severity, f"{path} {what}", evidence, "holdfast apply corrects them", (host,)
        )
    for path in set(facts.open_keys) - wanted.keys():
        what = f"the private key {path} can be read by every user and service of the server"
        remedy = f"chmod 600 {path}; if anyone may have read it, replace the key"
        yield AuditFinding(
            SECRETS, path, Severity.HIGH, what, "everybody may read the file and enter its folder", remedy, (host,)
        )


def _accounts(host: str, accounts: Iterable[Account]) -> Iterator[AuditFinding]:
    for each in accounts:
        user = each.user
        if not each.uid and user != "root":
            remedy = f"userdel {user}, unless you know why it is there"
            yield AuditFinding(
                ACCOUNTS, user, Severity.HIGH, f"{user} is a second root account", "its UID is 0", remedy, (host,)
            )
        if each.no_password:
            what, remedy = f"{user} has an empty password", f"passwd --lock {user}"
            yield AuditFinding(ACCOUNTS, f"password of {user}", Severity.HIGH, what, "/etc/shadow", remedy, (host,))
        for key in each.keys:
            if key.kind == "ssh-dss" or 0 < key.bits < RSA_BITS:
                what = f"{user} has an authorized key that is too weak"
                remedy = "make a new one (ssh-keygen -t ed25519), and remove this one from authorized_keys"
                yield AuditFinding(ACCOUNTS, key.fingerprint, Severity.MEDIUM, what, _key(key), remedy, (host,))


def unlisted_keys(host: str, facts: Facts, ssh: Ssh) -> Iterator[AuditFinding]:
    """Yield the keys that may log in though the cluster file lists its operators, and not them."""
    listed = set(map(fingerprint, ssh.operators.values()))
    for each in facts.accounts if listed else ():
        severity = Severity.HIGH if each.user == ssh.user or not each.uid else Severity.MEDIUM
        what = f"{each.user} has an authorized key that is not in ssh.operators"
        remedy = (
            "holdfast apply removes it" if each.user == ssh.user else "remove it from that user's authorized_keys"
        )
        for key in each.keys:
            if key.fingerprint not in listed:
                yield AuditFinding(
                    ACCOUNTS, f"{key.fingerprint} of {each.user}", severity, what, _key(key), remedy, (host,)
                )


def _ssh(host: str, settings: Mapping[str, str]) -> Iterator[AuditFinding]:
    empty = settings.get("permitemptypasswords") == "yes"
    ways = [
        name for name in ("passwordauthentication", "kbdinteractiveauthentication") if settings.get(name) == "yes"
    ]
    if ways:
        severity = Severity.HIGH if empty else Severity.MEDIUM
        evidence = f"sshd -T says {' and '.join(ways)} yes"
        yield AuditFinding(SSH, "passwords", severity, PASSWORD_LOGIN, evidence, KEYS_ONLY, (host,))


def _key(key: Key) -> str:
    bits = f" {key.bits} bits" if key.bits else ""
    return " ".join(f"{key.kind}{bits} {key.fingerprint} {key.comment}".split())


def logins(facts: Mapping[str, Facts]) -> tuple[Login, ...]:
    """Return every way to log in, and where it is open."""
    found: dict[tuple[str, str], list[str]] = {}
    for host, each in sorted(facts.items()):
        for account in each.accounts:
            ways = [_key(key) for key in account.keys]
            ways += ["a password"] if account.password else []
            for way in dict.fromkeys(ways):
                found.setdefault((account.user, way), []).append(host)
    return tuple(Login(user, way, tuple(hosts)) for (user, way), hosts in sorted(found.items()))


def checks(facts: Mapping[str, Facts]) -> Iterator[Check | Unknown]:
    """Yield what was looked at, and what nobody could tell."""
    files = sum(len(each.secrets) for each in facts.values())
    accounts = {account.user for each in facts.values() for account in each.accounts}
    keys = {key.fingerprint for each in facts.values() for account in each.accounts for key in account.keys}
    yield Check(SECRETS, f"{files} files of the design, and private keys elsewhere")
    yield Check(ACCOUNTS, f"users who may log in: {len(accounts)}, different keys: {len(keys)}")
    yield Check(SSH, f"the effective settings on {len(facts)} servers")
    for host, each in facts.items():
        if not each.searched:
            yield Unknown(SECRETS, "the search for private keys timed out", (host,))
