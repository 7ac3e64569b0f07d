"""The lab names all missing programs at once, checks what Maven fetches, and needs no Maven for a Kafka download."""

import sys

import pytest

from pykraft.cli.main import main
from pykraft.lab import jars, releases
from pykraft.lab.cluster import Lab
from pykraft.lab.errors import LabError
from pykraft.lab.jvm import jvm_command
from tests.lab.helpers import ensure_metadata_shell, fake_release
from tests.support.jvm import jars_on_demand


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    """Simulate a Linux machine with an empty PATH and no Kafka jars."""
    monkeypatch.setenv("PYKRAFT_JARS", str(tmp_path / "jars"))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.delenv("JAVA_HOME", raising=False)
    monkeypatch.delenv("PYKRAFT_KAFKA_HOME", raising=False)
    monkeypatch.setattr(sys, "platform", "linux")
    (tmp_path / "bin").mkdir()


def install(tmp_path, name, output, code=0):
    (tmp_path / "bin" / name).write_text(f"#!/bin/sh\necho '{output}' >&2\nexit {code}\n")
    (tmp_path / "bin" / name).chmod(0o755)


def download(tmp_path, *versions):
    home = tmp_path / f"kafka {versions[0]}"
    (home / "libs").mkdir(parents=True)
    for version in versions:
        (home / f"libs/kafka_2.13-{version}.jar").touch()
    return home


def test_the_error_for_missing_maven_says_how_to_install_it(tmp_path):
    install(tmp_path, "java", 'openjdk version "11.0.2" 2019-01-15')
    with pytest.raises(LabError, match=r"^not found on the PATH: mvn\. .*apt-get install maven\. .*PYKRAFT_KAFKA_HOME"):
        jars.ensure("3.6.2")


@pytest.mark.parametrize(("output", "version"), [('java version "1.8.0_392"', 8), ('openjdk version "11.0.2"', 11)])
def test_one_error_reports_both_an_outdated_java_and_the_missing_programs(output, version, tmp_path):
    install(tmp_path, "java", f"Picked up JAVA_TOOL_OPTIONS: -Xmx1g\n{output}")
    problems = rf"^not found on the PATH: javac, mvn; \S+/java is Java {version}, but 17 or later is needed\."
    with pytest.raises(LabError, match=problems + " Install JDK 17 and Maven"):
        jars.require_programs(["4.0.2"], compiled=["4.0.2"])


def test_the_java_version_is_read_from_the_jdks_release_file(tmp_path):
    install(tmp_path, "java", "is not run", code=1)
    (tmp_path / "release").write_text('JAVA_RUNTIME_VERSION="16.0.2+7"\nJAVA_VERSION="16.0.2"\n')
    with pytest.raises(LabError, match="is Java 16, but 17"):
        jars.ensure("4.0.2")


def test_the_java_of_macos_without_a_jdk_counts_as_missing(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    install(tmp_path, "java", "Unable to locate a Java Runtime.", code=1)
    with pytest.raises(LabError, match=r"java -version` fails\. .*brew install openjdk@17 maven.*export JAVA_HOME="):
        jars.ensure("3.9.1")


def test_jars_in_pykraft_kafka_home_are_used_in_place_without_maven(tmp_path, monkeypatch):
    install(tmp_path, "java", 'openjdk version "21" 2023-09-19')
    old, new = download(tmp_path, "3.9.0"), download(tmp_path, "4.1.0")
    monkeypatch.setenv("PYKRAFT_KAFKA_HOME", f"{old}:{new}")
    assert [jars.patch_release(each) for each in ("3.9", "4.1", "3.9.1", "3.8")] == ["3.9.0", "4.1.0", "3.9.1", "3.8.1"]
    jars.require_programs(["3.9.0", "4.1.0"])
    assert jars.ensure("3.9.0") == ensure_metadata_shell("3.9.0") == f"{old}/libs/*"
    assert jars.ensure("4.1.0") == f"{new}/libs/*"
    with pytest.raises(LabError, match=r"mvn.*select a release that PYKRAFT_KAFKA_HOME has: 3\.9\.0, 4\.1\.0"):
        jars.ensure("3.9.1")


@pytest.mark.parametrize(
    ("name", "message"),
    [("kafka.tgz", "unpack it"), ("bin", "has no libs/"), ("absent", "has no libs/"), ("kafka 3.8.1", "mixes Kafka")],
)
def test_an_invalid_pykraft_kafka_home_is_rejected_with_the_reason(name, message, tmp_path, monkeypatch):
    (tmp_path / "kafka.tgz").touch()
    download(tmp_path, "3.8.1", "3.9.1")
    monkeypatch.setenv("PYKRAFT_KAFKA_HOME", str(tmp_path / name))
    with pytest.raises(LabError, match=message):
        jars.patch_release("3.9.1")


def test_kafka_3_8_with_sasl_on_jdk_25_is_refused_with_advice_to_use_jdk_17(tmp_path, capsys):
    install(tmp_path, "java", 'openjdk version "25.0.2"')
    assert main(["lab", "migrate", "--release", "3.8.1"]) == 2
    assert "JAVA_HOME to a JDK 17" in capsys.readouterr().err
    with Lab(tmp_path, security="sasl_plaintext") as lab, pytest.raises(LabError, match="JAVA_HOME to a JDK 17"):
        lab.zk_broker(1, "127.0.0.1:1", version="3.8.1", start=False)


@pytest.mark.parametrize(("version", "jdk"), [("3.8.1", 21), ("3.9.1", 25), ("4.0.2", 25)])
def test_require_sasl_accepts_compatible_kafka_and_jdk_versions(tmp_path, version, jdk):
    install(tmp_path, "java", f'openjdk version "{jdk}.0.2"')
    releases.require_sasl(version, "a test")


@pytest.fixture
def repository(tmp_path):
    """The directory whose jars a fake Maven copies to its output directory."""
    fake_release(tmp_path / "repository")
    install(tmp_path, "java", 'openjdk version "17.0.9"')
    install(tmp_path, "mvn", "")
    (tmp_path / "bin/mvn").write_text(
        f'#!/bin/sh\n[ -z "$4" ] || /bin/cp -R {tmp_path}/repository/libs/. "${{4#*=}}"\n'
    )
    return tmp_path / "repository/libs"


@pytest.mark.parametrize("cache", ["cache", "~/cache"])
def test_the_jar_cache_may_be_relative_or_begin_with_a_tilde(tmp_path, monkeypatch, repository, cache):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PYKRAFT_JARS", cache)
    assert jars.ensure("3.9.1") == f"{tmp_path}/cache/3.9.1/libs/*"


DAMAGES = {
    "clients.jar": lambda libs: (libs / "clients.jar").write_text("<html>"),
    "no jars": lambda libs: (libs / "kafka.jar").unlink(),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_an_empty_or_damaged_download_is_an_error_and_is_not_marked_as_complete(tmp_path, repository, damage):
    DAMAGES[damage](repository)
    with pytest.raises(LabError, match=damage):
        jars.ensure("3.9.1")
    assert not (tmp_path / "jars/3.9.1/complete").exists()


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_release_that_was_wrongly_marked_as_complete_is_fetched_again(tmp_path, repository, damage):
    fake_release(home := tmp_path / "jars/3.9.1")
    DAMAGES[damage](home / "libs")
    jars.ensure("3.9.1")
    assert [jar.name for jar in (home / "libs").iterdir()] == ["kafka.jar"]


def test_the_projects_tests_fetch_a_release_when_they_first_start_its_jvm(tmp_path, repository):
    with jars_on_demand():
        assert f"{tmp_path}/jars/3.5.2/libs/*" in jvm_command("3.5.2", tmp_path, "Main", [])


def test_a_hidden_file_beside_the_jars_does_not_count_as_a_damaged_download(tmp_path):
    fake_release(home := tmp_path / "jars/3.9.1")
    (home / "libs/._kafka.jar").write_text("attributes from macOS")
    assert jars.ensure("3.9.1") == f"{home}/libs/*"
