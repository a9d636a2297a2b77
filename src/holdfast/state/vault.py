"""The vault: generated secrets and certificates, in a file of mode 0600 in ``.holdfast/`` beside the cluster file."""

import json
import secrets
import string
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_ssh_private_key

from holdfast.common.errors import KnownError
from holdfast.common.quoting import systemd_escape
from holdfast.config.errors import SourceError
from holdfast.config.first_layers import FIRST_LAYER_PREFIX, first_layer_records
from holdfast.config.options.ports import shift_records
from holdfast.config.sources.named_paths import locate_file, read_small_text
from holdfast.core.contract.hooks.live_import import LIVE_IMPORT_PREFIX
from holdfast.core.contract.hooks.survivor import LOST_HOST_PREFIX, TOKEN_PREFIX, LostHost
from holdfast.core.contract.parts import (
    GENERATION,
    IMPORTED_PREFIX,
    LAB_KEY,
    OPERATOR_SECRET_PREFIX,
    OWN_NAMES,
    PUBLIC_KEY_PREFIX,
    Certificate,
    Secret,
    fill_variables,
    operator_secret,
    value_mark,
)
from holdfast.core.design.design import Design
from holdfast.host import files, records
from holdfast.state.authority import (
    CertifiedKey,
    can_renew,
    constrain_authority,
    cross_sign,
    issue_certificate,
    new_authority,
    new_issuer,
    new_successor_authority,
    renew_authority,
)
from holdfast.state.folder import UNSENT_FILE, VAULT_FILE, FolderChangedError, admit, claim, is_mergeable, vault_lock
from holdfast.state.formats import FORMAT_KEY, STATE_FORMAT, migrate_vault, refuse_newer_format
from holdfast.state.key_leaks import refuse_master_keys
from holdfast.state.rotation import PHASE_KEY, Phase, new_value_name, old_value_name
from holdfast.state.staging_copies import STAGING_PREFIX

Values = Mapping[str, str]
FOLDER = ".holdfast"
# The path of the lab's SSH key within FOLDER. The file exists only while there is a lab.
LAB_KEY_FILE = "ssh/id_ed25519"
# The following constants are names of values in the vault. CA names the cluster's main CA.
CA = "pki/ca"
# The CA certificate that users import into browsers and clients.
BROWSER_CA = "pki/people"
ID = "vault/id"
CLUSTER = "vault/cluster"
RECOVERY = "vault/recovery"
# Secrets shorter than this are not masked in output, because they also occur in harmless text.
MIN_SECRET_LENGTH = 6
# Values under these prefixes are not secrets of a layer.
_RESERVED_PREFIXES = ("pki/", "vault/", "rotation/", f"{PUBLIC_KEY_PREFIX}/", OPERATOR_SECRET_PREFIX, TOKEN_PREFIX)
_ALPHABET = string.ascii_letters + string.digits
# Crockford's base32, which has no look-alike characters.
_RECOVERY_KEY_ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"


class VaultError(KnownError):
    """The vault cannot be read or does not belong to this cluster; the message gives the remedy."""


def read_values(path: Path, owner: str = "the state folder") -> dict[str, str]:
    """Return the values in a vault's file; none if there is no such file. Raises VaultError, NewerFormatError."""
    try:
        values = dict(json.loads(path.read_text()))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, TypeError) as error:
        raise VaultError(f"{path} cannot be read: {error}") from error
    refuse_newer_format(owner, values.get(FORMAT_KEY), STATE_FORMAT)
    return values


@contextmanager
def merging_changes(path: Path, before: Values, after: Values) -> Iterator[Values]:
    """Make the changes from ``before`` to ``after`` in a vault's file, and yield its values while it is locked.

    Raises FolderChangedError if another command has changed one of the same values, and LockedError.
    """
    folder = path.parent
    names = {name for name in {*before, *after} if before.get(name) != after.get(name)}
    if not all(map(is_mergeable, names)):
        claim(folder)
    with vault_lock(folder):
        stored = read_values(path)
        if any(stored.get(name) not in (before.get(name), after.get(name)) for name in names):
            raise FolderChangedError(folder)
        _write_unsent(folder, _read_unsent(folder).union(filter(is_mergeable, names)))
        yield _write_with(path, stored, names, after)


def mark_sent(folder: Path, sent: Values) -> None:
    """Record that a server has received the vault with the values ``sent``."""
    with vault_lock(folder):
        stored = read_values(folder / VAULT_FILE)
        _write_unsent(folder, {name for name in _read_unsent(folder) if stored.get(name) != sent.get(name)})


def adopt_vault(folder: Path, fetched: Values) -> list[str]:
    """Replace a folder's vault with the servers', except for secrets that they lack yet. Return those names."""
    with vault_lock(folder):
        stored = read_values(folder / VAULT_FILE)
        names = {name for name in _read_unsent(folder) if stored.get(name) != fetched.get(name)}
        _write_with(folder / VAULT_FILE, fetched, names, stored)
        _write_unsent(folder, names)
    return sorted(names)


def _write_with(path: Path, base: Values, names: set[str], source: Values) -> Values:
    """Write and return ``base``, with the ``names`` taken from ``source``. Those that it lacks are removed."""
    values = {name: text for name, text in base.items() if name not in names}
    values |= {name: text for name, text in source.items() if name in names}
    files.replace(path.resolve(), json.dumps(values, indent=1, sort_keys=True), 0o600)
    return values


def _read_unsent(folder: Path) -> set[str]:
    path = folder / UNSENT_FILE
    return set(path.read_text().split()) if path.exists() else set()


def _write_unsent(folder: Path, names: Iterable[str]) -> None:
    path = folder.resolve() / UNSENT_FILE
    if text := "".join(f"{name}\n" for name in sorted(names)):
        files.replace(path, text, 0o600)
    else:
        files.remove(path)


class Vault:
    """A cluster's secrets and certificates, by name. Only `save` writes to disk, so planning leaves no trace."""

    def __init__(self, path: Path, values: dict[str, str]) -> None:
        self.path = path
        self._values = values
        self._saved_values = dict(values)

    @classmethod
    def beside(cls, cluster_file: Path) -> "Vault":
        """Open the vault of a cluster file; an empty one when there is none. Raises KnownError."""
        path = cluster_file.resolve().parent / FOLDER / VAULT_FILE
        admit(path.parent)
        return cls(path, read_values(path))

    @property
    def id(self) -> str:
        """The vault's identifier. Servers store it too, and refuse changes from an operator with another vault."""
        return self._values.setdefault(ID, secrets.token_hex(8))

    @property
    def recovery_key(self) -> str:
        """The key that decrypts the servers' copies of this vault: 140 random bits, to be written on paper."""
        self.ensure_recovery_key()
        return self._values[RECOVERY]

    def ensure_recovery_key(self) -> None:
        """Generate a recovery key (in memory) if there is none."""
        groups = ("".join(secrets.choice(_RECOVERY_KEY_ALPHABET) for _ in range(4)) for _ in range(7))
        self._values.setdefault(RECOVERY, "-".join(groups))

    def values_for(self, design: Design, now: datetime) -> dict[str, str]:
        """Return all values that a design references, generating missing and expiring ones (in memory).

        Servers renew their own certificates. For a certificate called NAME, ``NAME.crt`` and ``NAME.key`` therefore
        remain placeholders that the servers fill in. ``NAME.pem`` is a new certificate for a server that needs one.
        ``NAME/issuer.pem`` is the intermediate CA with which the server signs the renewals.

        Raises VaultError if a user-supplied file cannot be read, or the vault belongs to another cluster.
        """
        if self._values.setdefault(CLUSTER, design.spec.name) != design.spec.name:
            raise VaultError(
                f"{self.path} belongs to cluster {self._values[CLUSTER]}, not {design.spec.name}: "
                "keep each cluster file in a folder of its own"
            )
        self._values = migrate_vault(self._values)
        for secret in design.secrets():
            self._ensure_secret(secret)
        self._values.update(first_layer_records(design.spec))
        self._values.update(shift_records(design.spec, self._values))
        computed_values = {ID: self.id, OWN_NAMES: value_mark(OWN_NAMES)} | self._ensure_certificates(design, now)
        computed_values[GENERATION] = self._values.get(GENERATION, "")
        computed_values |= {
            secret.name: systemd_escape(self._values[secret.name])
            for secret in design.secrets()
            if secret.set_by_operator
        }
        if design.spec.ssh.operators:
            computed_values[LAB_KEY] = _read_lab_public_key(self.path.parent / LAB_KEY_FILE)
        # A secret that is added during a rotation has only one value, which serves as both the old and the new one.
        rotating_secrets = design.secrets() if self.phase.overlaps else ()
        rotation_defaults = {
            make_name(secret.name): self._values[secret.name]
            for secret in rotating_secrets
            for make_name in (old_value_name, new_value_name)
        }
        empty_key_pairs = {key_pair.name: "" for key_pair in design.key_pairs()}
        stored_values = rotation_defaults | self._values
        filled_templates = {
            secret.name: fill_variables(stored_values[secret.name], secret, stored_values)
            for secret in design.secrets()
            if secret.variables
        }
        return empty_key_pairs | stored_values | computed_values | filled_templates

    def _ensure_certificates(self, design: Design, now: datetime) -> dict[str, str]:
        """Return the certificates and intermediate CAs that servers need, and the root CAs that they trust."""
        certificates = design.certificates()
        purposes = {CA: "", **{certificate.authority: certificate.purpose for certificate in certificates}}
        authorities = {name: self._ensure_authority(name, design.spec.name, purposes[name], now) for name in purposes}
        main_ca, browser_ca_name = authorities[CA], f"{BROWSER_CA}.crt"
        general_certs = [certificate for certificate in certificates if not certificate.purpose]
        self._values[browser_ca_name] = constrain_authority(
            main_ca, general_certs, self._values.get(browser_ca_name, ""), now
        )
        values: dict[str, str] = {}
        rotating_names = purposes if self.phase.overlaps else {}
        old_authorities = {name: pair for name in rotating_names if (pair := self._stored_pair(old_value_name(name)))}
        for name, old_ca in old_authorities.items():
            values[f"{name}.crt"] = old_ca.certificate + self._values[new_value_name(f"{name}.crt")]
        for certificate in certificates:
            authority = authorities[certificate.authority]
            values[f"{certificate.issuer}.pem"] = self._ensure_issuer(certificate, authority, now).pem
            values |= {name: value_mark(name) for name in (f"{certificate.name}.crt", f"{certificate.name}.key")}
            values[f"{certificate.name}.pem"] = issue_certificate(authority, certificate, now).pem
            if certificate.for_browsers and self.phase is Phase.SWITCH:
                values[f"{certificate.name}.pem"] += cross_sign(
                    authority, old_authorities[certificate.authority], now
                )
        return values

    @property
    def phase(self) -> Phase:
        """The rotation phase that the servers are in, or are moving to."""
        return Phase(self._values.get(PHASE_KEY, ""))

    def advance_rotation(self, design: Design, now: datetime) -> None:
        """Enter the next phase of a rotation (in memory). Every server must have finished the current phase."""
        phase, values = self.phase.next_phase, self._values
        values[PHASE_KEY] = phase.value
        if phase is Phase.ACCEPT:
            for name, text in self._generate_successors(design, now).items():
                values |= {old_value_name(name): values[name], new_value_name(name): text}
        elif phase is Phase.SWITCH:
            values[old_value_name(f"{BROWSER_CA}.crt")] = values[f"{BROWSER_CA}.crt"]
            values |= {name: values[new_value_name(name)] for name in values if new_value_name(name) in values}
        elif phase is Phase.REVOKE:
            # Make the servers replace the keys that they share among themselves. This must not happen sooner: the
            # earlier phases accept the old certificates, so a thief could use a stolen one to fetch the new keys.
            self.start_generation()
        elif phase is Phase.NONE:
            rotation_prefixes = (PHASE_KEY, old_value_name(""), new_value_name(""))
            self._values = {name: text for name, text in values.items() if not name.startswith(rotation_prefixes)}

    def start_generation(self) -> None:
        """Change the value `GENERATION` (in memory), which makes the servers distrust the keys they shared before.

        The value is random rather than a counter, so that an intruder cannot predict the next one.
        """
        self._values[GENERATION] = secrets.token_hex(8)

    def _generate_successors(self, design: Design, now: datetime) -> dict[str, str]:
        """Return new passwords, and a successor for every CA in the vault.

        Unused CAs are included, because their layer may be added again later.
        """
        successors = {secret.name: _generate_password(secret.length) for secret in design.secrets() if secret.rotates}
        for name in (key.removesuffix(".key") for key in self._values if key.startswith((f"{CA}.", f"{CA}/"))):
            if old_ca := self._stored_pair(name):
                new_ca = new_successor_authority(old_ca, now)
                successors |= {f"{name}.crt": new_ca.certificate, f"{name}.key": new_ca.key}
        return successors

    def forget_recovery_key(self) -> None:
        """Discard the recovery key. The next change seals the servers' copies with a new one."""
        self._values.pop(RECOVERY, None)

    def unused_secrets(self, design: Design) -> tuple[str, ...]:
        """Return the names of secrets left over from layers that are no longer in the design."""
        names = self._values.keys() - {secret.name for secret in design.secrets()}
        return tuple(sorted(name for name in names if not name.startswith(_RESERVED_PREFIXES)))

    def set_operator_secret(self, name: str, text: str) -> None:
        """Set an operator-supplied secret; an empty ``text`` removes it."""
        self._values.pop(name, None)
        if text:
            self._values[name] = text

    def set_variable(self, layer: str, name: str, value: str | None) -> None:
        """Set a secret variable of an application, which may be empty; None removes it."""
        key = operator_secret(layer, name).name
        self._values.pop(key, None)
        if value is not None:
            self._values[key] = value

    def can_lock_out(self, host: str) -> bool:
        """Return whether a host has a lock-out token; Holdfast 1.0.0 created none.

        The token stays secret until the operator gives the host up as lost. If that host returns and sees its token,
        it knows that it has been removed from the cluster.
        """
        return f"{TOKEN_PREFIX}{host}" in self._saved_values

    def give_up_host(self, host: str, address: str, now: float) -> None:
        """Record a host as lost, which publishes its lock-out token; see `LostHost`. ``now`` is a Unix time.

        Nothing happens if the vault has no token for that host.
        """
        name = f"{TOKEN_PREFIX}{host}"
        token_names = (name, old_value_name(name), new_value_name(name))
        if tokens := tuple(self._values.pop(key) for key in token_names if key in self._values):
            lost_host = LostHost(host, address, tokens, round(now))
            self._values[f"{LOST_HOST_PREFIX}{now:.0f}/{host}"] = records.to_json(lost_host)

    def record_import(self, layer: str) -> None:
        """Record a finished import. The next apply then opens a `closed_until_import` application to visitors."""
        self._values[f"{IMPORTED_PREFIX}{layer}"] = "yes"

    def forget_imports(self, layer: str = "") -> None:
        """Forget the import of one application, or of all. This closes `closed_until_import` applications."""
        layers = (layer,) if layer else self.imported_layers
        for name in layers:
            self._values.pop(f"{IMPORTED_PREFIX}{name}", None)

    @property
    def imported_layers(self) -> tuple[str, ...]:
        """The applications whose import has finished."""
        names = (name for name in sorted(self._values) if name.startswith(IMPORTED_PREFIX))
        return tuple(name.removeprefix(IMPORTED_PREFIX) for name in names)

    def store_public_keys(self, public_keys: Mapping[str, str]) -> None:
        """Store the hosts' public keys, so that a host's key is available even while that host is down."""
        self._values |= public_keys

    @property
    def public_keys(self) -> dict[str, str]:
        """The stored public keys of hosts, by key pair name."""
        return {name: text for name, text in self._values.items() if name.startswith(f"{PUBLIC_KEY_PREFIX}/")}

    def operator_secrets_of(self, layer: str, names: tuple[str, ...]) -> dict[str, str]:
        """Return the operator-supplied values of the variables ``names``. Raises VaultError if one is unset."""
        keys = {name: operator_secret(layer, name).name for name in names}
        if missing := next((name for name, key in keys.items() if key not in self._values), ""):
            raise VaultError(f"{missing} is not set: run holdfast secret set {missing} --app {layer}")
        return {name: self._values[key] for name, key in keys.items()}

    def read_user_files(self, design: Design) -> dict[str, str]:
        """Return only the design's values that come from user-supplied files. Raises VaultError."""
        return {secret.name: self._read_user_file(secret) for secret in design.secrets() if secret.file}

    def secret_names(self) -> dict[str, str]:
        """Map every value that must never be printed to its name. Certificates are public, and are left out."""
        return {
            text: name
            for name, text in self._values.items()
            if not name.endswith(".crt")
            and name not in (ID, CLUSTER, PHASE_KEY, GENERATION)
            and len(text) >= MIN_SECRET_LENGTH
            and not name.startswith((f"{PUBLIC_KEY_PREFIX}/", STAGING_PREFIX, LIVE_IMPORT_PREFIX, FIRST_LAYER_PREFIX))
        }

    def refuse_leaks(self, paths: Iterable[Path]) -> None:
        """Raise RunError if one of the files, which are about to be sent, has the recovery key or a CA's key."""
        ca_keys = {
            f"the key {name}": text
            for name, text in self._values.items()
            if name.startswith((CA, BROWSER_CA)) and name.endswith(".key")
        }
        refuse_master_keys(paths, self._values.get(RECOVERY, ""), ca_keys)

    @property
    def is_new(self) -> bool:
        """Whether no cluster has been applied with this vault yet. It may still hold operator-supplied secrets."""
        return f"{CA}.crt" not in self._values

    @property
    def has_unsaved_changes(self) -> bool:
        """Whether any value has changed since the vault was opened or last saved."""
        return self._values != self._saved_values

    def save(self) -> None:
        """Write this vault's changes into the file, and keep what other commands have changed there meanwhile.

        Their changes stay out of this object, because the running command has made its plan without them.
        Raises FolderChangedError if both have changed the same value, and LockedError.
        """
        if not self.has_unsaved_changes and self.path.exists():
            return
        with merging_changes(self.path, self._saved_values, self._values) as merged_values:
            # The CA certificate is public, for browsers and clients. The first apply creates it.
            if browser_ca := merged_values.get(f"{BROWSER_CA}.crt"):
                bundle = browser_ca + merged_values.get(old_value_name(f"{BROWSER_CA}.crt"), "")
                files.replace(self.path.parent.resolve() / "ca.crt", bundle)
        self._saved_values = dict(self._values)

    def _ensure_secret(self, secret: Secret) -> None:
        if secret.set_by_operator:
            if secret.name not in self._values:
                raise FolderChangedError(self.path.parent)
        elif secret.file:
            self._values[secret.name] = self._read_user_file(secret)
        elif len(self._values.get(secret.name, "")) != secret.length:
            self._values[secret.name] = _generate_password(secret.length)

    def _read_user_file(self, secret: Secret) -> str:
        folder = self.path.parent.parent
        try:
            path = locate_file(folder, secret.file)
            text = read_small_text(path)
        except SourceError as error:
            raise VaultError(f"{folder / secret.file} {error.message}") from error
        self.refuse_leaks((path,))
        return text

    def _ensure_authority(self, name: str, cluster: str, purpose: str, now: datetime) -> CertifiedKey:
        pair = self._stored_pair(name)
        authority = renew_authority(pair, now) if pair else new_authority(cluster, now, purpose)
        self._store_pair(name, authority)
        return authority

    def _ensure_issuer(self, certificate: Certificate, authority: CertifiedKey, now: datetime) -> CertifiedKey:
        pair = self._stored_pair(certificate.issuer)
        if pair is None or not can_renew(pair, certificate, authority):
            pair = new_issuer(authority, certificate, now)
            self._store_pair(certificate.issuer, pair)
        return pair

    def _stored_pair(self, name: str) -> CertifiedKey | None:
        if f"{name}.crt" not in self._values:
            return None
        return CertifiedKey(self._values[f"{name}.crt"], self._values[f"{name}.key"])

    def _store_pair(self, name: str, pair: CertifiedKey) -> None:
        self._values |= {f"{name}.crt": pair.certificate, f"{name}.key": pair.key}


def _generate_password(length: int) -> str:
    return "".join(secrets.choice(_ALPHABET) for _ in range(length))


def _read_lab_public_key(path: Path) -> str:
    if not path.exists():
        return ""
    public_key = load_ssh_private_key(path.read_bytes(), None).public_key()
    return f"{public_key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()} holdfast-lab\n"


def make_private_folder(path: Path) -> None:
    """Create a folder and any missing parents, accessible to their owner only."""
    for folder in (*reversed(path.parents), path):
        if not folder.exists():
            files.make_folder(folder.resolve(), 0o700)
