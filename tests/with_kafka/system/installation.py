"""Lays out Kafka as its system tests expect it in /opt: scripts from the source, and released jars."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.errors import LabError
from pykraft.lab.prepare import prepare
from tests.lab.helpers import ensure_more
from tests.with_kafka.suite.class_paths import KERBEROS

REQUIREMENTS = Path(__file__).with_name("requirements.txt")
SUPPORTED_RELEASE = "3.9"
"""The Kafka branch whose system tests can run. Other branches need different modules and another ducktape release."""


def source_version(source):
    """Return the version of the Kafka checkout `source`. Raises LabError unless it is of the supported branch."""
    package = source / "tests/kafkatest/__init__.py"
    named = package.is_file() and re.search(r"^__version__ = .(\d+\.\d+\.\d+)", package.read_text(), re.MULTILINE)
    if not named:
        raise LabError(f"{source} has no tests/kafkatest: name a git clone of Apache Kafka")
    if jars.release(named[1]) != SUPPORTED_RELEASE:
        raise LabError(f"{source} is Kafka {named[1]}: check out the tag of a {SUPPORTED_RELEASE} release")
    return named[1]


def install_ducktape(environment, progress):
    """Create a virtual environment with ducktape, unless it is up to date. Raises LabError."""
    installed = environment / REQUIREMENTS.name
    if installed.exists() and installed.read_text() == REQUIREMENTS.read_text():
        return
    progress(f"installing ducktape into {environment}")
    _run([sys.executable, "-m", "venv", "--clear", environment], "install Python's module venv")
    _run([environment / "bin/pip", "install", "--no-deps", "--requirement", REQUIREMENTS], "see pip's error")
    shutil.copy(REQUIREMENTS, installed)


def install_source(source, opt, progress):
    """Create `kafka-dev`, the release under test. Raises LabError."""
    version, home = source_version(source), opt / "kafka-dev"
    for name in ("bin", "config", "tests/kafkatest"):
        shutil.copytree(source / name, home / name)
    _link_release(version, home, progress)
    tools = [("org.apache.kafka", module, version) for module in ("trogdor", "kafka-shell")]
    _link_jars(ensure_more(version, "system-tools", tools), home / "libs")
    tests = [("org.apache.kafka", module, version, "test") for module in ("kafka_2.13", "kafka-clients")]
    test_libraries = home / "core/build/dependant-testlibs"
    _link_jars(ensure_more(version, "system-tests", tests), test_libraries, "*-test.jar")
    _link_jars(ensure_more(version, "tests-kerberos", KERBEROS), test_libraries)


def install_older_release(source, opt, version, progress):
    """Create `kafka-VERSION`, with the scripts that the source's repository has under that tag. Raises LabError."""
    home = opt / f"kafka-{version}"
    if home.exists():
        return
    home.mkdir()
    archive = home / "scripts.tar"
    advice = f"run `git fetch --tags` in {source}"
    _run(["git", "-C", source, "archive", f"--output={archive}", version, "bin", "config"], advice)
    _run(["tar", "-xf", archive, "-C", home], "see tar's error")
    _link_release(version, home, progress)


def _link_release(version, home, progress):
    prepare(version, progress)
    _link_jars(jars.class_path(version), home / "libs")
    (home / "archived-class-path").write_text(jars.class_path(version))
    (home / "classes.jsa").symlink_to(jars.class_archive(version))


def _link_jars(class_path, directory, pattern="*.jar"):
    directory.mkdir(parents=True, exist_ok=True)
    for jar in Path(class_path).parent.glob(pattern):
        if not (directory / jar.name).exists():
            (directory / jar.name).symlink_to(jar)


def _run(command, advice):
    done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL)
    if done.returncode:
        raise LabError(f"{Path(command[0]).name} failed: {advice}\n{done.stderr.strip()}")
