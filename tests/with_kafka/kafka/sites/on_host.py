"""Runs `pykraft` so that it resolves `.test` host names from ./hosts, as -Djdk.net.hosts.file does for a JVM."""

import runpy
import socket
from pathlib import Path

system_getaddrinfo = socket.getaddrinfo


def getaddrinfo(host, *arguments, **options):
    name = host.decode() if isinstance(host, bytes) else host or ""
    if not name.endswith(".test"):
        return system_getaddrinfo(host, *arguments, **options)
    if name not in Path("hosts").read_text().split():
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return system_getaddrinfo("127.0.0.1", *arguments, **options)


if __name__ == "__main__":
    socket.getaddrinfo = getaddrinfo
    runpy.run_module("pykraft", run_name="__main__")
