"""Authentication for the console: passwords, and sessions that are valid on every host until their logout."""

import hmac
import secrets
import threading
import time
from collections.abc import Mapping
from pathlib import Path

from holdfast.engines.metrics.silences import LOGGED_OUT, NOTE_LIFETIME, find_notes
from holdfast.host import files

from .sources import Sources, SourceUnavailableError

# A session must not outlive the note of its logout.
SESSION_LIFETIME_S = NOTE_LIFETIME.total_seconds()


class Logouts:
    """The ids of the sessions that have ended.

    The alert servers share them between hosts. They are also kept in ``path``, because those servers may be
    unreachable, and forget their last minute in a power cut.
    """

    def __init__(self, sources: Sources, path: Path) -> None:
        self._sources, self._path, self._lock = sources, path, threading.Lock()
        self._session_ids = set(path.read_text().split()) if path.exists() else set()

    def __contains__(self, session_id: str) -> bool:
        return session_id in self._session_ids

    def add(self, session_ids: set[str]) -> None:
        """Record on this host that sessions have ended, and forget those that have expired."""
        with self._lock:
            current_ids = {
                session_id for session_id in self._session_ids | session_ids if _is_current(session_id, time.time())
            }
            if current_ids != self._session_ids:
                files.replace(self._path, "\n".join(current_ids), 0o600)
                self._session_ids = current_ids

    def exchange(self) -> None:
        """Learn the other hosts' logouts, and tell them ours. Raises SourceUnavailableError."""
        shared_ids = {labels.get("session", "") for labels, _ in find_notes(LOGGED_OUT, self._sources.silences())}
        self.add(shared_ids)
        for session_id in self._session_ids - shared_ids:
            self._sources.add_note(LOGGED_OUT, {"session": session_id}, "console")


def _is_current(session_id: str, now_s: float) -> bool:
    """Return whether a session has not expired. Its id is EXPIRY-RANDOM."""
    expiry = session_id.partition("-")[0]
    return expiry.isdecimal() and int(expiry) >= now_s


class Login:
    """Checks passwords and signs sessions. A session token is USER.ID.SIGNATURE, so any host can verify it."""

    def __init__(self, users: Mapping[str, str], key: str, logouts: Logouts) -> None:
        self._users, self._logouts = users, logouts
        # ``key`` itself once signed cookies, which applications received. They must not pass for tokens.
        self._key = hmac.digest(key.encode(), b"bearer tokens", "sha256")
        # The sessions that began here since the last exchange of logouts. Only these work while no exchange does, so
        # that people can still log in, and a session that has ended elsewhere is refused.
        self._new_sessions: set[str] = set()

    def create_session(self, user: str, password: str, now_s: float | None = None) -> str:
        """Return a new session token, or "" if the user or password is wrong."""
        expected_password = self._users.get(user, "")
        if not expected_password or not hmac.compare_digest(expected_password.encode(), password.encode()):
            return ""
        expiry_s = int((now_s or time.time()) + SESSION_LIFETIME_S)
        session = self._sign(user, f"{expiry_s}-{secrets.token_hex(16)}")
        self._new_sessions.add(session)
        return session

    def verify_session(self, session: str, now_s: float | None = None) -> str:
        """Return the user of a session token, or "" if the token is invalid, has expired or was logged out."""
        if not (session_id := self._read_id(session, now_s or time.time())):
            return ""
        try:
            self._logouts.exchange()
            self._new_sessions.clear()
        except SourceUnavailableError:
            if session not in self._new_sessions:
                return ""
        return "" if session_id in self._logouts else session.partition(".")[0]

    def end_session(self, session: str) -> None:
        """End a session on all hosts. Raises SourceUnavailableError if it could be ended only on this one."""
        if session_id := self._read_id(session, time.time()):
            self._logouts.add({session_id})
            self._logouts.exchange()

    def _read_id(self, session: str, now_s: float) -> str:
        """Return the id in a session token, or "" if the token is forged or has expired."""
        user, _, rest = session.partition(".")
        session_id = rest.partition(".")[0]
        if user not in self._users:
            return ""
        is_signed = hmac.compare_digest(session.encode(), self._sign(user, session_id).encode())
        return session_id if is_signed and _is_current(session_id, now_s) else ""

    def _sign(self, user: str, session_id: str) -> str:
        # The signature covers the password, so a change of password ends all of the user's sessions.
        signature = hmac.new(self._key, f"{user}.{session_id}.{self._users[user]}".encode(), "sha256").hexdigest()
        return f"{user}.{session_id}.{signature}"
