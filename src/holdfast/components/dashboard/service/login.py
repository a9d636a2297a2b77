"""Authentication for the console: passwords, and sessions that are valid on every host of the cluster."""

import hmac
import time
from collections.abc import Mapping

SESSION_LIFETIME_S = 12 * 3600.0


class Login:
    """Checks passwords and signs sessions. It is stateless, so any host can verify a session."""

    def __init__(self, users: Mapping[str, str], key: str) -> None:
        self._users, self._key = users, key.encode()

    def create_session(self, user: str, password: str, now_s: float | None = None) -> str:
        """Return a new session token, or "" if the user or password is wrong."""
        expected_password = self._users.get(user, "")
        if not expected_password or not hmac.compare_digest(expected_password.encode(), password.encode()):
            return ""
        expiry_s = int((now_s or time.time()) + SESSION_LIFETIME_S)
        return f"{user}.{expiry_s}.{self._sign(user, expiry_s)}"

    def verify_session(self, session: str, now_s: float | None = None) -> str:
        """Return the user of a session token, or "" if the token is invalid or expired."""
        user, _, rest = session.partition(".")
        expiry, _, signature = rest.partition(".")
        if user not in self._users or not expiry.isdecimal() or int(expiry) < (now_s or time.time()):
            return ""
        return user if hmac.compare_digest(signature.encode(), self._sign(user, int(expiry)).encode()) else ""

    def _sign(self, user: str, expiry_s: int) -> str:
        # The signature covers the password, so a change of password ends all of the user's sessions.
        return hmac.new(self._key, f"{user}.{expiry_s}.{self._users[user]}".encode(), "sha256").hexdigest()
