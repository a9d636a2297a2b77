"""The vault: generated secrets and certificates, kept 0600 beside the cluster file in ``.holdfast/``."""

import json
import secrets
import string
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_ssh_private_key

from holdfast.design.design import Design
from holdfast.design.errors import SourceError
from holdfast.design.load import small_text
from holdfast.host import files, records
from holdfast.model.errors import KnownError
from holdfast.model.parts import (
    GENERATION,
    GIVEN,
    IMPORTED,
    LAB_KEY,
    OWN_NAMES,
    PUBLIC,
    Certificate,
    Secret,
    put_variables,
    value,
)
from holdfast.model.quoting import systemd_value
from holdfast.model.rotation import PHASE, Phase, new, old
from holdfast.model.staging import STAGED
from holdfast.model.survivor import LOST_HOSTS, TOKENS, LostHost
from holdfast.runner.authority import (
    Pair,
    can_renew,
    cross_signed,
    delegate,
    issue,
    name_constrained,
    new_authority,
    renewed_authority,
    successor,
)

FOLDER = ".holdfast"
# In that folder, while it has a lab.
LAB_KEY_FILE = "ssh/id_ed25519"
CA = "pki/ca"
# The CA's certificate as people import it.
PEOPLE = "pki/people"
# Is there when every server knows the CA of each purpose. Those of earlier versions trusted the one CA for all.
APART = "pki/apart"
ID = "vault/id"
CLUSTER = "vault/cluster"
RECOVERY = "vault/recovery"
# What is shorter (an operator may give a number) is found in many texts that tell nothing.
SECRET_LENGTH = 6
_ALPHABET = string.ascii_letters + string.digits
# Crockford's base32: no letter that looks like another one.
_WRITTEN = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"


class VaultError(KnownError):
    """The vault cannot be read or does not belong to this cluster; the message says what to do."""


class Vault:
    """Values by name. Nothing is written before `save`, so that a plan leaves no trace."""

    def __init__(self, path: Path, values: dict[str, str]) -> None:
        self.path = path
        self._values = values
        self._saved = dict(values)

    @classmethod
    def beside(cls, cluster_file: Path) -> "Vault":
        """Open the vault of a cluster file; an empty one when there is none. Raises VaultError."""
        path = cluster_file.resolve().parent / FOLDER / "vault.json"
        try:
            return cls(path, json.loads(path.read_text()))
        except FileNotFoundError:
            return cls(path, {})
        except (OSError, ValueError) as error:
            raise VaultError(f"{path} cannot be read: {error}") from error

    @property
    def id(self) -> str:
        """The vault's own name, also kept on the servers: another vault must not take a cluster over."""
        return self._values.setdefault(ID, secrets.token_hex(8))

    @property
    def recovery_key(self) -> str:
        """What opens the copies of this vault that the servers keep; 140 random bits, to be written on paper."""
        groups = ("".join(secrets.choice(_WRITTEN) for _ in range(4)) for _ in range(7))
        return self._values.setdefault(RECOVERY, "-".join(groups))

    def values_for(self, design: Design, now: datetime) -> dict[str, str]:
        """Return all values a design names; what is missing or runs out soon is made again (in memory).

        Certificates live on the servers: ``NAME.crt`` and ``NAME.key`` stay marks for them to fill in. ``NAME.pem``
        is a fresh one for a server that needs it, ``NAME/issuer.pem`` what it renews that by.

        Raises VaultError when a file of the user's own cannot be read, or the vault is another cluster's.
        """
        if self._values.setdefault(CLUSTER, design.spec.name) != design.spec.name:
            raise VaultError(
                f"{self.path} belongs to cluster {self._values[CLUSTER]}, not {design.spec.name}: "
                "keep each cluster file in a folder of its own"
            )
        for secret in design.secrets():
            self._provide_secret(secret)
        here = {ID: self.id, OWN_NAMES: value(OWN_NAMES)} | self._certificates(design, now)
        here[GENERATION] = self._values.get(GENERATION, "")
        here |= {each.name: systemd_value(self._values[each.name]) for each in design.secrets() if each.given}
        if design.spec.ssh.operators:
            here[LAB_KEY] = _lab_key(self.path.parent / LAB_KEY_FILE)
        # A secret that joins the design during a rotation has one value only.
        late = design.secrets() if self.phase.overlaps else ()
        alike = {form(each.name): self._values[each.name] for each in late for form in (old, new)}
        unmade = {each.name: "" for each in design.key_pairs()}
        plain = alike | self._values
        own = (each for each in design.secrets() if each.variables)
        return unmade | plain | here | {each.name: put_variables(plain[each.name], each, plain) for each in own}

    def _certificates(self, design: Design, now: datetime) -> dict[str, str]:
        """Return what servers get to keep their certificates by, and whom they trust."""
        if self.is_new:
            self._values[APART] = "yes"
        every = design.certificates()
        names = {CA: "", **{each.authority: each.purpose for each in every}}
        authorities = {name: self._authority(name, design.spec.name, names[name], now) for name in names}
        first, for_people = authorities[CA], f"{PEOPLE}.crt"
        shown = [each for each in every if not each.purpose]
        self._values[for_people] = name_constrained(first, shown, self._values.get(for_people, ""), now)
        here: dict[str, str] = {}
        vouchers = dict.fromkeys(names, "")
        if not self.is_apart:
            # Servers that were changed and those that were not yet understand each other.
            apart = {name: pair for name, pair in authorities.items() if name != CA}
            vouchers |= {name: cross_signed(pair, first, now) for name, pair in apart.items()}
            here |= {f"{name}.crt": pair.certificate + first.certificate for name, pair in apart.items()}
        replaced = {name: pair for name in names if (pair := self._pair(old(name)))} if self.phase.overlaps else {}
        for name, before in replaced.items():
            here[f"{name}.crt"] = before.certificate + self._values[new(f"{name}.crt")]
        for wanted in every:
            authority = authorities[wanted.authority]
            here[f"{wanted.issuer}.pem"] = self._issuer(wanted, authority, now).pem
            here |= {name: value(name) for name in (f"{wanted.name}.crt", f"{wanted.name}.key")}
            here[f"{wanted.name}.pem"] = issue(authority, wanted, now).pem + vouchers[wanted.authority]
            if wanted.browsers and self.phase is Phase.SWITCH:
                here[f"{wanted.name}.pem"] += cross_signed(authority, replaced[wanted.authority], now)
        return here

    @property
    def phase(self) -> Phase:
        """The phase of a rotation that the servers are in, or are being brought to."""
        return Phase(self._values.get(PHASE, ""))

    def advance(self, design: Design, now: datetime) -> None:
        """Go to the next phase of a rotation (in memory). Every server must have finished the present one."""
        phase, values = self.phase.following, self._values
        values[PHASE] = phase.value
        if phase is Phase.ACCEPT:
            for name, text in self._successors(design, now).items():
                values |= {old(name): values[name], new(name): text}
        elif phase is Phase.SWITCH:
            values[old(f"{PEOPLE}.crt")] = values[f"{PEOPLE}.crt"]
            values |= {name: values[new(name)] for name in values if new(name) in values}
        elif phase is Phase.REVOKE:
            # Not earlier: until now a stolen host certificate could fetch the new keys.
            self.start_generation()
        elif phase is Phase.NONE:
            over = (PHASE, old(""), new(""))
            self._values = {name: text for name, text in values.items() if not name.startswith(over)}

    def start_generation(self) -> None:
        """Change `GENERATION` (in memory). It is random, so that an intruder cannot prepare for the next one."""
        self._values[GENERATION] = secrets.token_hex(8)

    def _successors(self, design: Design, now: datetime) -> dict[str, str]:
        """Return new passwords, and a new CA for each one here: one that is out of use may come back with a layer."""
        found = {each.name: _password(each.length) for each in design.secrets() if each.rotates}
        for name in (each.removesuffix(".key") for each in self._values if each.startswith((f"{CA}.", f"{CA}/"))):
            if before := self._pair(name):
                after = successor(before, now)
                found |= {f"{name}.crt": after.certificate, f"{name}.key": after.key}
        return found

    def forget_recovery_key(self) -> None:
        """Have a new recovery key made; the servers' copies are sealed with it at the next change."""
        self._values.pop(RECOVERY, None)

    def unused(self, design: Design) -> tuple[str, ...]:
        """Return the names of the secrets that are left from layers which a design no longer has."""
        names = self._values.keys() - {each.name for each in design.secrets()}
        others = ("pki/", "vault/", "rotation/", f"{PUBLIC}/", GIVEN, TOKENS)
        return tuple(sorted(name for name in names if not name.startswith(others)))

    @property
    def is_apart(self) -> bool:
        """Whether a server lets in whoever has a certificate for its purpose, and nobody with another one."""
        return APART in self._values

    def part(self) -> None:
        """Have servers forget that one CA was good for all purposes. Every one must have its new certificates."""
        self._values[APART] = "yes"

    def give(self, name: str, text: str) -> None:
        """Set a secret of an operator's own; "" removes it."""
        self._values.pop(name, None)
        if text:
            self._values[name] = text

    def can_lock_out(self, host: str) -> bool:
        """Tell whether a host has a lock-out token. Version 1.0.0 made none."""
        return f"{TOKENS}{host}" in self._saved

    def give_up(self, host: str, address: str, now: float) -> None:
        """Publish a host's lock-out token, if it still has one; see `LostHost`. ``now``: a Unix time."""
        name = f"{TOKENS}{host}"
        if tokens := tuple(self._values.pop(key) for key in (name, old(name), new(name)) if key in self._values):
            self._values[f"{LOST_HOSTS}{now:.0f}/{host}"] = records.text(LostHost(host, address, tokens, round(now)))

    def note_import(self, layer: str) -> None:
        """Have the next apply open an application that was closed until its import."""
        self._values[f"{IMPORTED}{layer}"] = "yes"

    def forget_imports(self) -> None:
        """Close such applications again: the next servers have no data."""
        self._values = {name: text for name, text in self._values.items() if not name.startswith(IMPORTED)}

    def remember(self, public_keys: Mapping[str, str]) -> None:
        """Keep the public keys of hosts: the others still need them while one is away."""
        self._values |= public_keys

    @property
    def public_keys(self) -> dict[str, str]:
        """The public keys of hosts that were remembered, by the name of their key pair."""
        return {name: text for name, text in self._values.items() if name.startswith(f"{PUBLIC}/")}

    def given_to(self, layer: str, names: tuple[str, ...]) -> dict[str, str]:
        """Return variables that operators have set for a layer. Raises VaultError when one is missing."""
        found = {name: self._values.get(f"{GIVEN}/{layer}/{name.lower()}", "") for name in names}
        if missing := next((name for name, text in found.items() if not text), ""):
            raise VaultError(f"{missing}: is missing, see: holdfast secret set {missing} --app {layer}")
        return found

    def files_of(self, design: Design) -> dict[str, str]:
        """Return the values of a design that are files of the user's own, and nothing else. Raises VaultError."""
        return {each.name: self._read(each) for each in design.secrets() if each.file}

    def hidden(self) -> dict[str, str]:
        """Return value → name of everything that must never be printed (certificates are public)."""
        return {
            text: name
            for name, text in self._values.items()
            if not name.endswith(".crt")
            and name not in (ID, CLUSTER, PHASE, GENERATION)
            and len(text) >= SECRET_LENGTH
            if not name.startswith((f"{PUBLIC}/", STAGED))
        }

    @property
    def is_new(self) -> bool:
        """Whether no cluster was applied with it yet; it may have secrets of an operator's own."""
        return f"{CA}.crt" not in self._values

    @property
    def changed(self) -> bool:
        """Whether there is something to save."""
        return self._values != self._saved

    def save(self) -> None:
        """Write the vault atomically, readable by its owner only."""
        if not self.changed and self.path.exists():
            return
        private_folder(self.path.parent)
        files.replace(self.path.resolve(), json.dumps(self._values, indent=1, sort_keys=True), 0o600)
        self._saved = dict(self._values)
        self._export_ca()

    def _export_ca(self) -> None:
        # For browsers and clients: the CA's certificate is public. The first apply makes it.
        if for_people := self._values.get(f"{PEOPLE}.crt"):
            both = for_people + self._values.get(old(f"{PEOPLE}.crt"), "")
            files.replace(self.path.parent.resolve() / "ca.crt", both)

    def _provide_secret(self, secret: Secret) -> None:
        if secret.given:
            return
        if secret.file:
            self._values[secret.name] = self._read(secret)
        elif len(self._values.get(secret.name, "")) != secret.length:
            self._values[secret.name] = _password(secret.length)

    def _read(self, secret: Secret) -> str:
        path = self.path.parent.parent / secret.file
        try:
            return small_text(path)
        except SourceError as error:
            raise VaultError(f"{path} {error.message}") from error

    def _authority(self, name: str, cluster: str, purpose: str, now: datetime) -> Pair:
        known = self._pair(name)
        authority = renewed_authority(known, now) if known else new_authority(cluster, now, purpose)
        self._keep(name, authority)
        return authority

    def _issuer(self, wanted: Certificate, authority: Pair, now: datetime) -> Pair:
        known = self._pair(wanted.issuer)
        if known is None or not can_renew(known, wanted, authority):
            known = delegate(authority, wanted, now)
            self._keep(wanted.issuer, known)
        return known

    def _pair(self, name: str) -> Pair | None:
        if f"{name}.crt" not in self._values:
            return None
        return Pair(self._values[f"{name}.crt"], self._values[f"{name}.key"])

    def _keep(self, name: str, pair: Pair) -> None:
        self._values |= {f"{name}.crt": pair.certificate, f"{name}.key": pair.key}


def _password(length: int) -> str:
    return "".join(secrets.choice(_ALPHABET) for _ in range(length))


def _lab_key(path: Path) -> str:
    if not path.exists():
        return ""
    public = load_ssh_private_key(path.read_bytes(), None).public_key()
    return f"{public.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()} holdfast-lab\n"


def private_folder(path: Path) -> None:
    """Make a folder, and those above it that are missing, for its owner only."""
    for each in (*reversed(path.parents), path):
        if not each.exists():
            files.make_folder(each.resolve(), 0o700)
