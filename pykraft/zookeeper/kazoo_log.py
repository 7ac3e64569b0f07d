"""Condenses kazoo's log messages about failed connection attempts into occasional warnings, and keeps the cause."""

import logging
import ssl
from typing import Any, Final

from kazoo.exceptions import AuthFailedError

from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.security.tls import failure_reason

REMINDER_S: Final = 60.0


class OutageLog(logging.Logger):
    """A logger for kazoo that condenses failed connection attempts into occasional warnings on `log`.

    The cause of a failure is taken from the arguments of kazoo's warning, the only place where kazoo reports it. Other
    kazoo warnings are dropped, because they come several times a second and ignore the TLS that pykraft adds. This
    logger is called in kazoo's connection thread.
    """

    def __init__(self, log: logging.Logger, hosts: str) -> None:
        super().__init__(log.name, logging.WARNING)
        self._destination = log
        self._hosts = hosts
        self._since_s: float | None = None
        self._warned_s = 0.0
        self.reason = ""
        """Why the last attempt failed; empty while connected."""
        self.server = hosts
        """The HOST:PORT of the server that last accepted a session. Before the first session, the whole server list."""
        self.tls_failure = ""
        """Why the last TLS handshake of this outage failed. Unlike `reason`, other failures do not overwrite it."""

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802 - logging's name
        """Enable warnings even if the program has disabled logging, because they say why a connection failed."""
        return level >= logging.WARNING

    def handle(self, record: logging.LogRecord) -> None:
        errors = [argument for argument in record.args or () if isinstance(argument, Exception)]
        if record.levelno > logging.WARNING:
            self._destination.log(record.levelno, "%s", record.getMessage(), exc_info=record.exc_info)
        elif errors:
            self._failed(errors[0])

    def watch(self, connection: Any) -> None:
        """Patch a kazoo connection so that each successful connect records the server and clears the outage state."""
        connect = connection._connect

        def connecting(*arguments: Any) -> Any:
            timeouts = connect(*arguments)
            host, *_, port = arguments
            self.server = str(HostPort(host, port))
            if self._since_s is not None:
                lasted_s = real_time.monotonic() - self._since_s
                self._destination.info("Connected to ZooKeeper at %s after %.0f s", self._hosts, lasted_s)
            self._since_s = None
            self.reason = self.tls_failure = ""
            return timeouts

        connection._connect = connecting

    def _failed(self, error: Exception) -> None:
        cause = error.__context__ if isinstance(error.__context__, OSError) else error
        if isinstance(error, AuthFailedError):
            self.reason = "authentication failed"
        elif isinstance(cause, ssl.SSLError):
            self.reason = self.tls_failure = failure_reason(cause, of_zookeeper=True)
        else:
            self.reason = getattr(cause, "strerror", None) or str(cause)
        reason = self.tls_failure or self.reason
        now_s = real_time.monotonic()
        if self._since_s is None:
            self._since_s = self._warned_s = now_s
            self._destination.warning("No connection to ZooKeeper at %s: %s", self._hosts, reason)
        elif now_s >= self._warned_s + REMINDER_S:
            self._warned_s = now_s
            lasted_s = now_s - self._since_s
            self._destination.warning("No connection to ZooKeeper at %s for %.0f s: %s", self._hosts, lasted_s, reason)
