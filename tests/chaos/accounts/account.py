"""The account that an application keeps in `account.log`, with an event and a value on each line."""

import os
import threading

ACCOUNT = os.open("account.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
INSTANCE = os.environ.get("PYKRAFT_INSTANCE", "1")
stopping = threading.Event()


def note(event, value):
    os.write(ACCOUNT, f"{event} {value}\n".encode())


def die():
    """The work ends, and the process lives on."""
    note("died", INSTANCE)
    stopping.wait()
