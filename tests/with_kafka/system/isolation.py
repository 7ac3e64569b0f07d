"""Isolates Kafka's system tests in namespaces, since they kill processes by name, empty /mnt and alter the firewall."""

import os
import shutil
import subprocess
from pathlib import Path

from pykraft.lab.errors import LabError
from tests.with_kafka.kafka.host_network import ISOLATED

RUN = Path("/run/lab")
"""Where the sandbox mounts a test run's directory, the only outside directory that it can write to."""
PRIVATE_DIRECTORIES = ("/mnt", "/tmp", "/run")
SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DEBIAN_PACKAGES = {
    "bwrap": "bubblewrap",
    "unshare": "util-linux",
    "ip": "iproute2",
    "iptables": "iptables",
    "sshd": "openssh-server",
    "ssh-keygen": "openssh-client",
    "nc": "netcat-openbsd",
    "ps": "procps",
    "git": "git",
}
HOST_CAPABILITIES = (
    *("SETUID", "SETGID", "SYS_CHROOT", "CHOWN", "NET_BIND_SERVICE"),
    *("NET_ADMIN", "NET_RAW", "KILL", "DAC_READ_SEARCH"),
)
"""The Linux capabilities that sshd and the tests need.

Without SYS_ADMIN, a host cannot change its mounts. Without DAC_OVERRIDE, a test can make a disk fail with chmod.
"""
READ_ONLY = ("bwrap", "--die-with-parent", "--unshare-ipc", "--unshare-uts", "--ro-bind", "/", "/", "--dev", "/dev")


def require_isolation(needed_paths):
    """Raise LabError unless this machine can isolate the hosts, and they can read `needed_paths`."""
    missing = [package for program, package in DEBIAN_PACKAGES.items() if not shutil.which(program, path=SEARCH_PATH)]
    if missing:
        raise LabError(f"the isolated hosts need these programs (Debian: apt-get install {' '.join(missing)})")
    probe = [*READ_ONLY, "--cap-add", "ALL", *ISOLATED, "ip", "link", "add", "type", "veth"]
    done = subprocess.run(probe, capture_output=True, text=True, env={"PATH": SEARCH_PATH})
    if os.geteuid() != 0 or done.returncode:
        raise LabError(
            "Kafka's system tests would damage this machine without namespaces, which this process cannot create:"
            f" run as root, and in a container with --privileged. {done.stderr.strip()}"
        )
    for path in needed_paths:
        if any(Path(path).resolve().is_relative_to(private) for private in PRIVATE_DIRECTORIES):
            raise LabError(f"the hosts cannot read {path}: move it out of {', '.join(PRIVATE_DIRECTORIES)}")


def sandbox(directory, opt):
    """Return the command prefix for a sandbox with no outside network, only `directory` writable, and `opt` in /opt."""
    command = [*READ_ONLY, "--cap-add", "ALL"]
    for private in (*PRIVATE_DIRECTORIES, "/opt"):
        command += ["--tmpfs", private]
    # Python or the JDK may be in the machine's /opt.
    entries = {entry.name: entry for entry in (*Path("/opt").iterdir(), *opt.iterdir())}
    for name, entry in entries.items():
        command += ["--ro-bind-try", str(entry), f"/opt/{name}"]
    # With systemd-resolved, this is a link into /run.
    command += ["--ro-bind", "/etc/hosts", os.path.realpath("/etc/resolv.conf")]
    return [*command, "--dir", "/run/sshd", "--bind", str(directory), str(RUN), *ISOLATED]


def host(name):
    """Return the command prefix for a host inside the sandbox, with its own host name, processes, /mnt and /tmp."""
    command = [*READ_ONLY, "--unshare-pid", "--proc", "/proc", "--hostname", name, "--cap-drop", "ALL"]
    for capability in HOST_CAPABILITIES:
        command += ["--cap-add", f"CAP_{capability}"]
    for private in ("mnt", "tmp"):
        (RUN / name / private).mkdir(parents=True, exist_ok=True)
        command += ["--bind", str(RUN / name / private), f"/{private}"]
    return [*command, "--ro-bind", str(RUN / "passwd"), "/etc/passwd", "--chdir", "/tmp"]
