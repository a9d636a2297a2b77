"""Audit of accounts, SSH settings and the permissions of files with secrets. This module does no I/O."""

from collections.abc import Iterable, Iterator, Mapping

from holdfast.common.finding import Finding, Severity
from holdfast.config.options.ssh import Ssh, fingerprint
from holdfast.core.contract.parts import File, values_in
from holdfast.core.contract.warnings import KEYS_ONLY_REMEDY, PASSWORD_LOGIN
from holdfast.core.design.design import Design
from holdfast.features.audit.facts import Account, AuditFacts, AuthorizedKey
from holdfast.features.audit.types import Check, IncompleteCheck, Login, make_finding

# The names of this module's three checks, as the report shows them.
SECRETS_CHECK, ACCOUNTS_CHECK, SSH_CHECK = "files with secrets", "accounts and keys", "SSH"
MIN_RSA_BITS = 2048


def secret_files(design: Design, host: str) -> dict[str, File]:
    """Return the design's files with secrets on ``host``, keyed by path."""
    secret_names = {secret.name for secret in design.secrets()}

    def has_secrets(file: File) -> bool:
        return file.sensitive or any(
            name in secret_names or name.endswith(".key") for name in values_in(file.content)
        )

    parts = (part for member in design.members_on(host) for part in design.parts[member])
    return {part.path: part for part in parts if isinstance(part, File) and has_secrets(part)}


def judge_access(host: str, facts: AuditFacts, designed_files: Mapping[str, File]) -> Iterator[Finding]:
    """Yield the access findings of one host. ``designed_files`` is the result of `secret_files`."""
    yield from _judge_files(host, facts, designed_files)
    yield from _judge_accounts(host, facts.accounts)
    yield from _judge_sshd(host, facts.sshd_settings)


def _judge_files(host: str, facts: AuditFacts, designed_files: Mapping[str, File]) -> Iterator[Finding]:
    for path, permissions in facts.secret_files.items():
        expected, mode = designed_files[path], permissions.mode
        if permissions.is_world_readable:
            severity, summary = Severity.HIGH, "can be read by every user and service of the server"
        elif mode & ~expected.mode or permissions.owner != expected.owner:
            severity, summary = Severity.MEDIUM, "has wider permissions than it should"
        else:
            continue
        evidence = f"{permissions.owner} {mode:04o} instead of {expected.owner} {expected.mode:04o}"
        yield make_finding(
            SECRETS_CHECK,
            path,
            severity,
            f"{path} {summary}",
            evidence,
            "holdfast apply corrects its owner and mode",
            host,
        )
    for path in set(facts.readable_keys) - designed_files.keys():
        summary = f"the private key {path} can be read by every user and service of the server"
        remedy = f"chmod 600 {path}; if anyone may have read it, replace the key"
        yield make_finding(
            SECRETS_CHECK,
            path,
            Severity.HIGH,
            summary,
            "all users may read the file and enter its folder",
            remedy,
            host,
        )


def _judge_accounts(host: str, accounts: Iterable[Account]) -> Iterator[Finding]:
    for account in accounts:
        user = account.user
        if account.uid == 0 and user != "root":
            remedy = f"userdel {user}, unless you know why the account exists"
            yield make_finding(
                ACCOUNTS_CHECK, user, Severity.HIGH, f"{user} is a second root account", "its UID is 0", remedy, host
            )
        if account.has_empty_password:
            summary, remedy = f"{user} has an empty password", f"passwd --lock {user}"
            yield make_finding(
                ACCOUNTS_CHECK, f"password of {user}", Severity.HIGH, summary, "/etc/shadow", remedy, host
            )
        for key in account.keys:
            if key.kind == "ssh-dss" or 0 < key.bits < MIN_RSA_BITS:
                summary = f"{user} has an authorized key that is too weak"
                remedy = "create a new key (ssh-keygen -t ed25519), and remove this one from authorized_keys"
                yield make_finding(
                    ACCOUNTS_CHECK, key.fingerprint, Severity.MEDIUM, summary, _describe_key(key), remedy, host
                )


def find_unlisted_keys(host: str, facts: AuditFacts, ssh: Ssh) -> Iterator[Finding]:
    """Yield a finding for each authorized key that is not in ``ssh.operators``.

    If the cluster file lists no operators, there is nothing to compare with, and nothing is yielded.
    """
    operator_keys = set(map(fingerprint, ssh.operators.values()))
    if not operator_keys:
        return
    for account in facts.accounts:
        severity = Severity.HIGH if account.user == ssh.user or account.uid == 0 else Severity.MEDIUM
        summary = f"{account.user} has an authorized key that is not in `ssh.operators`"
        remedy = (
            "holdfast apply removes the key" if account.user == ssh.user else "remove the key from authorized_keys"
        )
        for key in account.keys:
            if key.fingerprint not in operator_keys:
                subject = f"{key.fingerprint} of {account.user}"
                yield make_finding(ACCOUNTS_CHECK, subject, severity, summary, _describe_key(key), remedy, host)


def _judge_sshd(host: str, settings: Mapping[str, str]) -> Iterator[Finding]:
    permits_empty_passwords = settings.get("permitemptypasswords") == "yes"
    methods = [
        name for name in ("passwordauthentication", "kbdinteractiveauthentication") if settings.get(name) == "yes"
    ]
    if methods:
        severity = Severity.HIGH if permits_empty_passwords else Severity.MEDIUM
        evidence = f"sshd -T says {' and '.join(methods)} yes"
        yield make_finding(SSH_CHECK, "passwords", severity, PASSWORD_LOGIN, evidence, KEYS_ONLY_REMEDY, host)


def _describe_key(key: AuthorizedKey) -> str:
    bits = f" {key.bits} bits" if key.bits else ""
    return " ".join(f"{key.kind}{bits} {key.fingerprint} {key.comment}".split())


def list_logins(facts: Mapping[str, AuditFacts]) -> tuple[Login, ...]:
    """Return a `Login` for each key of each user, and for each user with a password. ``facts`` is keyed by host."""
    hosts_by_login: dict[tuple[str, str], list[str]] = {}
    for host, host_facts in sorted(facts.items()):
        for account in host_facts.accounts:
            methods = [_describe_key(key) for key in account.keys]
            if account.has_password:
                methods.append("a password")
            for method in dict.fromkeys(methods):
                hosts_by_login.setdefault((account.user, method), []).append(host)
    return tuple(Login(user, method, tuple(hosts)) for (user, method), hosts in sorted(hosts_by_login.items()))


def summarize_checks(facts: Mapping[str, AuditFacts]) -> Iterator[Check | IncompleteCheck]:
    """Yield the scope of each check, and an `IncompleteCheck` for each search for private keys that timed out."""
    file_count = sum(len(host_facts.secret_files) for host_facts in facts.values())
    users = {account.user for host_facts in facts.values() for account in host_facts.accounts}
    keys = {
        key.fingerprint for host_facts in facts.values() for account in host_facts.accounts for key in account.keys
    }
    yield Check(SECRETS_CHECK, f"{file_count} files that Holdfast manages, and private keys elsewhere")
    yield Check(ACCOUNTS_CHECK, f"users who may log in: {len(users)}, different keys: {len(keys)}")
    yield Check(SSH_CHECK, f"the effective settings on {len(facts)} servers")
    for host, host_facts in facts.items():
        if not host_facts.is_key_search_complete:
            yield IncompleteCheck(SECRETS_CHECK, "the search for private keys timed out", (host,))
