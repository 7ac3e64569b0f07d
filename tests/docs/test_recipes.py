"""The Go and Java examples pass with pykraft installed from its wheel, and fail when their fault is taken out.

Each language builds once: the example as printed, beside a copy of its tests without the faults. The Go test of
a migration is in test_migration_recipes.py.
"""

import json
import re
import shutil
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

from pykraft.lab import programs
from tools.installation.installed import install, run

pytestmark = pytest.mark.oracle

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "docs/examples"
FAULT = re.compile(r'^.*[pP]ost\("/(on|kill_leader)".*\n', re.MULTILINE)
DOWNLOAD_FAILED = re.compile(r"\[ERROR].*(Could not (transfer|resolve|find) |could not be resolved|to read artifact)")
"""Only an error counts, because Maven also warns of an optional file that a repository does not serve."""
DOWNLOAD_ATTEMPTS = 3


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    return install(tmp_path_factory.mktemp("installed"))


def without_faults(source):
    text, count = FAULT.subn("", source.read_text("utf-8"))
    assert count == 2
    return text


@pytest.mark.skipif(shutil.which("go") is None, reason="Go is not installed")
def test_the_go_example_passes_with_its_faults_and_fails_without_them(environment, tmp_path):
    project = shutil.copytree(EXAMPLES / "go", tmp_path / "go", ignore=shutil.ignore_patterns("migration_test.go"))
    copy = without_faults(project / "broker_test.go").replace("func Test", "func TestWithoutFault")
    (project / "without_faults_test.go").write_text(copy.replace("startBroker", "startAnotherBroker"))
    # With an empty cache, most of the time goes into compiling net/http, which is quicker without optimization.
    quick = ["-vet=off", "-gcflags=all=-N -l -dwarf=false"]
    variables = environment | {"CGO_ENABLED": "0", "GOTOOLCHAIN": "local", "GOFLAGS": "-buildvcs=false"}
    output = run("go", "test", "-json", "-count=1", *quick, cwd=project, env=variables).stdout
    events = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    printed = "".join(each.get("Output", "") for each in events) or output
    verdicts = {each["Test"]: each["Action"] for each in events if "Test" in each and "Elapsed" in each}
    assert verdicts == {
        "TestBrokerRetriesItsRegistration": "pass",
        "TestBrokerFindsTheNextLeader": "pass",
        "TestWithoutFaultBrokerRetriesItsRegistration": "fail",
        "TestWithoutFaultBrokerFindsTheNextLeader": "fail",
    }, printed
    assert "expected 2 rejected registrations, got 0" in printed
    assert "with 0 dead" in printed


@pytest.mark.skipif(shutil.which("mvn") is None, reason="Maven is not installed")
@pytest.mark.skipif((programs.java_version() or 0) < 25, reason="the example needs Java 25")
def test_the_java_example_passes_with_its_faults_and_fails_without_them(environment, tmp_path):
    project = shutil.copytree(EXAMPLES / "java", tmp_path / "java", ignore=shutil.ignore_patterns("target"))
    sources = project / "src/test/java/example"
    copy = without_faults(sources / "BrokerTest.java").replace("class BrokerTest", "class WithoutFaultTest")
    (sources / "WithoutFaultTest.java").write_text(copy)
    variables = environment | {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}
    for _ in range(DOWNLOAD_ATTEMPTS):
        output = run("mvn", "--batch-mode", "-ntp", "--update-snapshots", "test", cwd=project, env=variables).stdout
        if not DOWNLOAD_FAILED.search(output):
            break
    else:
        pytest.skip(f"Maven could not download JUnit or its plugins in {DOWNLOAD_ATTEMPTS} attempts")
    reports = [ET.parse(path) for path in project.glob("target/surefire-reports/TEST-*.xml")]
    verdicts = {
        f"{case.get('classname')}.{case.get('name').partition('(')[0]}": [
            each.get("message", "").partition(" ==>")[0] for each in case if not each.tag.startswith("system-")
        ]
        for report in reports
        for case in report.iter("testcase")
    }
    assert verdicts == {
        "example.BrokerTest.retriesItsRegistration": [],
        "example.BrokerTest.findsTheNextLeader": [],
        "example.MigrationTest.ordersSurviveAMigration": [],
        "example.WithoutFaultTest.retriesItsRegistration": ["rejected registrations"],
        "example.WithoutFaultTest.findsTheNextLeader": ["dead controllers"],
    }, output
