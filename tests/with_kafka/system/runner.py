"""Installs what Kafka's system tests need, and runs one of them in a new sandbox."""

import compileall
import hashlib
import os
import re
import shutil
import sys
import time
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.launcher.jar import write_launcher
from pykraft.lab.process import Process
from tests.support.results import FAILED, PASSED, Result
from tests.with_kafka.system import evidence, installation, isolation, selection
from tests.with_kafka.system.hosts import TEST_TIMEOUT_S

CHECKOUT = Path(__file__).parents[3]
WORK = CHECKOUT / ".system"
OPT, DUCKTAPE, LAUNCHER = WORK / "opt", WORK / "ducktape", WORK / "launcher.jar"
PROGRESS_INTERVAL_S = 60


def check_machine():
    """Raise LabError unless this machine can sandbox the system tests with access to pykraft, Python and Java."""
    isolation.require_isolation([CHECKOUT, sys.prefix, sys.base_prefix, jars.java(), jars.cache_folder()])


def install(source, names, progress):
    """Install ducktape, the launcher, and the releases of Kafka that these tests start. Raises LabError."""
    shutil.rmtree(OPT, ignore_errors=True)
    installation.install_source(source, OPT, progress)
    for name in names:
        for version in selection.older_releases(name):
            installation.install_older_release(source, OPT, version, progress)
    installation.install_ducktape(DUCKTAPE, progress)
    write_launcher(LAUNCHER, progress)
    compileall.compile_dir(CHECKOUT / "pykraft", quiet=1)  # The hosts cannot write bytecode.


def run(name, controller, progress):
    """Run a system test with "pykraft" or "Kafka" as its controller. The workers' files are kept only if it fails."""
    directory = _directory(name, controller)
    shutil.rmtree(directory, ignore_errors=True)
    progress(f"{name}\n  with {controller}'s controller; logs in {directory}")
    variables = [f"{key}={value}" for key, value in _environment(name, controller).items()]
    hosts = [
        "-m",
        "tests.with_kafka.system.hosts",
        str(DUCKTAPE / "bin/ducktape"),
        name.removesuffix(selection.LIKE_KAFKA),
    ]
    command = ["env", "-i", *variables, *isolation.sandbox(directory, OPT), sys.executable, *hosts]
    begun_s = time.time()
    sandbox = Process("sandbox", command, directory, directory=CHECKOUT).start()
    try:
        _wait(sandbox, progress)
    finally:
        sandbox.kill()
    failure = evidence.failure(directory, controller)
    if failure is None:
        for worker in directory.glob("worker*"):
            shutil.rmtree(worker)
    return Result(controller, name, FAILED if failure else PASSED, begun_s, time.time(), failure or "")


def _directory(name, controller):
    function = re.split(r"\W", re.split("[@+]", name)[0])[-1]
    return WORK / "runs" / f"{function}-{hashlib.sha256(name.encode()).hexdigest()[:6]}-{controller}"


def _environment(name, controller):
    java = Path(jars.java()).resolve()
    like_kafka = " --like-kafka" if name.endswith(selection.LIKE_KAFKA) else ""
    return {
        "PATH": f"{selection.HERE / 'bin'}:{java.parent}:{isolation.SEARCH_PATH}",
        "LANG": "C.UTF-8",
        "REAL_JAVA": java,
        "LAUNCHER": LAUNCHER if controller == "pykraft" else "",
        "PYKRAFT_OPTS": os.environ.get("PYKRAFT_OPTS", "").replace("\n", " ") + like_kafka,
        "KRB5RCACHEDIR": "/tmp",
        "LOG_DIR": "/tmp/logs",
        "INCLUDE_TEST_JARS": "true",  # Otherwise Kafka's scripts start grep once for each jar.
    }


def _wait(sandbox, progress):
    for elapsed_s in range(1, TEST_TIMEOUT_S + PROGRESS_INTERVAL_S):
        if not sandbox.running:
            return
        time.sleep(1)
        if elapsed_s % PROGRESS_INTERVAL_S == 0:
            progress(f"  running for {elapsed_s // 60} min")
