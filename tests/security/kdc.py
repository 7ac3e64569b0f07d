"""A real KDC of MIT Kerberos in a test's directory, on a loopback port. It uses neither DNS nor /etc."""

import os
import shutil
import subprocess
from contextlib import contextmanager
from importlib.util import find_spec

import pytest

from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import Process
from pykraft.security.login_contexts import KERBEROS_MODULE

REALM = "PYKRAFT.TEST"
PROGRAMS = {
    name: shutil.which(name, path=f"{os.environ.get('PATH', '')}:/usr/sbin")
    for name in ("krb5kdc", "kdb5_util", "kadmin.local", "kinit", "klist")
}
MISSING = [name for name, path in {**PROGRAMS, "gssapi": find_spec("gssapi")}.items() if path is None]
needs_kdc = pytest.mark.skipif(bool(MISSING), reason=f"there is no {', '.join(MISSING)}: run tools/setup integration")


def krb5_text(port):
    return f"""
[libdefaults]
    default_realm = {REALM}
    dns_lookup_kdc = false
    dns_lookup_realm = false
    dns_canonicalize_hostname = false
    rdns = false
    qualify_shortname = ""
    udp_preference_limit = 1
[realms]
    {REALM} = {{
        kdc = {HOST}:{port}
    }}
[domain_realm]
    .elsewhere.test = ELSEWHERE.TEST
"""


class Kdc:
    def __init__(self, directory):
        self.directory, self.port = directory, free_port()
        self.krb5 = directory / "krb5.conf"
        self.krb5.write_text(krb5_text(self.port))
        (directory / "kdc.conf").write_text(f"""
[kdcdefaults]
    kdc_listen = {HOST}:{self.port}
    kdc_tcp_listen = {HOST}:{self.port}
[realms]
    {REALM} = {{
        database_name = {directory}/principals
        key_stash_file = {directory}/stash
        max_renewable_life = 1d
        supported_enctypes = aes256-cts-hmac-sha1-96:normal
    }}
[logging]
    default = FILE:{directory}/requests.log
""")
        self._variables = {"KRB5_CONFIG": str(self.krb5), "KRB5_KDC_PROFILE": str(directory / "kdc.conf")}
        self.run("kdb5_util", "create", "-s", "-P", "master")
        variables = [f"{name}={value}" for name, value in self._variables.items()]
        self.process = Process("kdc", ["env", *variables, PROGRAMS["krb5kdc"], "-n"], directory)

    def run(self, program, *arguments):
        command = [PROGRAMS[program], *map(str, arguments)]
        done = subprocess.run(command, env=os.environ | self._variables, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(self, principal, *options):
        """Create a principal, and return its keytab."""
        self.run("kadmin.local", "add_principal", "-randkey", "+requires_preauth", *options, principal)
        return self.new_key(principal)

    def new_key(self, principal, name=None):
        """Replace the key of a principal, and return a keytab with only the new key."""
        keytab = self.directory / (name or f"{principal.replace('/', '_')}.keytab")
        keytab.unlink(missing_ok=True)
        self.run("kadmin.local", "ktadd", "-k", keytab, principal)
        return keytab

    def logins(self, principal):
        """Return how many ticket-granting tickets a principal has been issued."""
        lines = (self.directory / "requests.log").read_text().splitlines()
        return sum("AS_REQ" in line and "ISSUE" in line and f" {principal}@{REALM} for" in line for line in lines)


@contextmanager
def running_kdc(directory):
    """Run a KDC, and keep this process and its children away from the user's own Kerberos files."""
    kdc = Kdc(directory)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KRB5_CONFIG", str(kdc.krb5))
        patch.setenv("KRB5CCNAME", f"FILE:{directory}/default-cache")
        patch.setenv("KRB5RCACHETYPE", "none")
        kdc.process.start()
        try:
            kdc.process.wait_port(kdc.port)
            yield kdc
        finally:
            kdc.process.kill()


def with_keytab(principal, keytab, more=""):
    """Return a JAAS line that logs in with a keytab, as brokers do."""
    return f'{KERBEROS_MODULE} required useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}" {more};'
