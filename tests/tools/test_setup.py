"""tools/setup in an empty checkout, with stand-ins for the programs that would change the machine."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.environments import group_requirements

TOOLS = Path(__file__).parents[2] / "tools"
DPKG_QUERY = """
if [ "$1" = -W ]; then
    echo installed old
    [ -f installed ] && echo installed new
else
    shift
    for package; do echo /etc/init.d/$package; echo /lib/systemd/system/$package.service; done
fi
exit 0
"""


@pytest.fixture
def run(tmp_path):
    """A function that runs a script from tools/ with stub programs and no Java. It returns (result, stub calls)."""
    for directory in "tools", "bin":
        (tmp_path / directory).mkdir()
    for name in "setup", "test", "demo":
        shutil.copy(TOOLS / name, tmp_path / "tools")
    for name in "bash", "dirname", "sed", "grep", "xargs":
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))

    def run(command, stand_ins, **variables):
        for name, script in {"python3": "exit 1", **stand_ins}.items():
            (tmp_path / "bin" / name).write_text(f'#!/bin/sh\necho {name} "$@" >>calls\n{script}\n')
            (tmp_path / "bin" / name).chmod(0o755)
        environment = {"PATH": str(tmp_path / "bin"), **variables}
        result = subprocess.run(command.split(), cwd=tmp_path, env=environment, capture_output=True, text=True)
        return result, (tmp_path / "calls").read_text().splitlines()

    return run


@pytest.mark.parametrize("command", ["tools/setup", "tools/test", "tools/test system", "tools/demo"])
def test_a_missing_java_is_reported_before_anything_is_installed(run, command):
    result, calls = run(command, {"id": "echo 1000"})
    assert (result.returncode, calls) == (2, ["id -u"])
    assert f"run {command} again" in result.stderr
    assert "tools/test fast" in result.stderr


@pytest.mark.parametrize(("command", "needs_maven"), [("tools/demo", False), ("tools/setup", True)])
def test_the_demo_needs_no_maven_with_a_download_of_kafka(run, command, needs_maven):
    jdk = dict.fromkeys(["java", "javac"], "echo 'openjdk version \"17.0.9\"'")
    result, calls = run(command, {"id": "echo 1000", **jdk}, PYKRAFT_KAFKA_HOME="kafka")
    has_gone_on = any(call.startswith("python3 ") for call in calls)
    assert ("Maven" in result.stderr, has_gone_on) == (needs_maven, not needs_maven), result.stderr


def test_setup_refuses_a_named_python_that_is_too_old_and_takes_no_other(run):
    result, calls = run("tools/setup fast", {"python3": "exit 0", "python3.11": "exit 1"}, PYTHON="python3.11")
    assert (result.returncode, {call.split()[0] for call in calls}) == (2, {"python3.11"})
    assert "no Python 3.15 or later found at python3.11" in result.stderr


@pytest.mark.parametrize("manager", ["apt-get", "brew", "dnf"])
def test_the_advice_on_a_missing_java_names_only_the_systems_own_package_manager(run, manager):
    result, _ = run("tools/demo", {"id": "echo 1000", manager: ""})
    assert {each for each in ("apt-get", "brew") if each in result.stderr} == {manager} - {"dnf"}
    assert ("JAVA_HOME" in result.stderr) == (manager == "brew")


@pytest.mark.parametrize("apt_exit_code", [0, 100])
def test_setup_as_root_disables_newly_installed_services_and_leaves_others_alone(run, apt_exit_code):
    apt_get = f'[ "$2" = update ] && exit; : >installed; exit {apt_exit_code}'
    recorded = dict.fromkeys(["invoke-rc.d", "update-rc.d", "systemctl", "find"], "")
    _, calls = run("tools/setup", {"id": "echo 0", "apt-get": apt_get, "dpkg-query": DPKG_QUERY, **recorded})
    assert {"invoke-rc.d --quiet new stop", "update-rc.d new disable", "systemctl stop new.service"} <= {*calls}
    assert any(call.startswith("find ") and "new.service -delete" in call for call in calls)
    assert not any("old" in call for call in calls)


def test_the_docs_dependency_group_is_a_strict_subset_of_the_dev_group():
    assert set() < {*group_requirements("docs")} < {*group_requirements("dev")}


def test_the_fast_dependency_group_excludes_playwright_pyright_and_mkdocs():
    fast, dev = {*group_requirements("fast")}, {*group_requirements("dev")}
    assert fast < dev
    assert [each for each in fast if each.startswith(("playwright", "pyright", "mkdocs"))] == []


@pytest.mark.parametrize(("code", "tiers"), [(0, ["fast", "rest"]), (1, ["fast"])])
def test_ci_runs_the_quick_tests_first_and_then_only_the_rest(tmp_path, code, tiers):
    shutil.copytree(TOOLS.parent / ".ci", tmp_path / ".ci")
    (tmp_path / "tools").mkdir()
    (tmp_path / "tools/test").write_text(f'#!/bin/sh\necho "$@"\nexit {code}\n')
    (tmp_path / "tools/test").chmod(0o755)
    result = subprocess.run([tmp_path / ".ci/run"], capture_output=True, text=True)
    assert (result.returncode, result.stdout.splitlines()) == (code, tiers)
