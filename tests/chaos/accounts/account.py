"""Lets a test application log its own actions to `account.log`, with an event and a value on each line."""

import os
import threading

ACCOUNT = os.open("account.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
INSTANCE = os.environ.get("PYKRAFT_INSTANCE", "1")
stopping = threading.Event()


def note(event, value):
    os.write(ACCOUNT, f"{event} {value}\n".encode())


def die():
    """Simulate a hang: log `died`, and block until the process is told to stop."""
    note("died", INSTANCE)
    stopping.wait()
