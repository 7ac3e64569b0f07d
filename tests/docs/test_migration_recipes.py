"""The shell script and the Go test of a migration pass unchanged on simulated brokers and on real ones.

test_recipes.py runs the Java test. Go compiles its Kafka client for most of a minute, so that test is nightly.
"""

import json
import os
import shutil
import sysconfig

import pytest

from tests.docs.test_recipes import EXAMPLES
from tools.installation.installed import run

REAL = pytest.mark.kafka, pytest.mark.nightly
VARIABLES = os.environ | {"PATH": f"{sysconfig.get_path('scripts')}{os.pathsep}{os.environ['PATH']}"}


@pytest.mark.skipif(not all(map(shutil.which, ("kcat", "jq"))), reason="needs kcat and jq")
@pytest.mark.parametrize(
    "cluster", [pytest.param("cluster --port 0", marks=pytest.mark.integration), pytest.param("lab up", marks=REAL)]
)
def test_the_shell_script_reads_its_record_in_every_stage(cluster):
    done = run("sh", EXAMPLES / "migration.sh", *cluster.split(), env=VARIABLES)
    assert done.returncode == 0, done.stdout
    lines = [each for each in done.stdout.splitlines() if each.startswith(("in ", "after ", "broker 1 in"))]
    assert [each.partition(";")[0] for each in lines] == [
        "in ZooKeeper mode",
        "broker 1 in migration mode",
        "in dual write",
        "after a failover",
        "broker 1 in zookeeper mode",
        "after the rollback",
        "broker 1 in kraft mode",
        "in KRaft mode",
    ]


@pytest.mark.skipif(shutil.which("go") is None, reason="Go is not installed")
@pytest.mark.parametrize(
    "real", [pytest.param("", marks=(pytest.mark.integration, pytest.mark.nightly)), pytest.param("1", marks=REAL)]
)
def test_the_go_test_passes(real):
    variables = VARIABLES | {"REAL_KAFKA": real, "GOTOOLCHAIN": "local", "GOFLAGS": "-buildvcs=false"}
    words = "go", "test", "-json", "-count=1", "-timeout=20m", "-run=Migration"
    output = run(*words, cwd=EXAMPLES / "go", env=variables).stdout
    events = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    verdicts = {each["Test"]: each["Action"] for each in events if "Test" in each and "Elapsed" in each}
    assert verdicts == {"TestOrdersSurviveAMigration": "pass"}, output
