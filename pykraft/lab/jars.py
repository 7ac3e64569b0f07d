"""Fetches the jars of Kafka releases once through Maven, and builds class paths for `java -cp`.

The jars are kept in `$PYKRAFT_JARS`, else in `.jars/` of the checkout, else in `~/.cache/pykraft/jars`. Each release
has a directory with `libs/`, the classes compiled from `pykraft/lab/java/`, the marker file `complete`, and the class
archive of `pykraft.lab.prepare`. The jars of a download in `$PYKRAFT_KAFKA_HOME` take precedence and stay in place.
"""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import tempfile
import zipfile
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from pykraft.common import real_time
from pykraft.common.path_checks import exists
from pykraft.common.user_files import user_path
from pykraft.lab import downloads, programs
from pykraft.lab.errors import LabError
from pykraft.protocol.api import releases

DEFAULT_VERSION = "3.9.1"
JAVA_SOURCES = Path(__file__).parent / "java"
FETCH_TIMEOUT_S = 1200.0
COMPILE_TIMEOUT_S = 120.0
KAFKA_3_JAVA_VERSION = 8

_NAMED = re.compile(r"(?P<release>\d+\.\d+)(?:(?P<patch>\.\d+)|-IV\d+)?")

Progress = Callable[[str], None]


def has_no_zookeeper(version: str) -> bool:
    """Return whether this release is 4.0 or later, which has no ZooKeeper and logs through log4j 2."""
    return int(version.split(".")[0]) >= 4


def release(version: str) -> str:
    """Return the minor release of a version: `3.9` for `3.9.1`."""
    return ".".join(version.split(".")[:2])


def patch_release(text: str) -> str:
    """Resolve a release name such as `4.4`, `4.4-IV2` or `4.4.0` to the full Kafka version to run.

    A missing patch number comes from the user's Kafka download, or else from the newest known patch release. A
    download's build name, such as `3.9.2-SNAPSHOT`, resolves to `3.9.2`. Raises LabError for an unknown release, and
    for a download that is not Kafka.
    """
    if downloads.version_of_build(text) and not _NAMED.fullmatch(text):
        text = downloads.require_build(text)
    named, downloaded = _NAMED.fullmatch(text), downloads.downloads()
    for known in releases():
        if named is not None and release(known) == named["release"]:
            preferred = (each for each in downloaded if release(each) == release(known))
            return text if named["patch"] else next(preferred, known)
    raise LabError(f"unknown release {text!r}: use one of {', '.join(map(release, releases()))}, or a patch release")


def cache_folder() -> Path:
    """Return the directory that holds the jars of all releases."""
    named = os.environ.get("PYKRAFT_JARS")
    if named:
        return user_path(named)
    checkout = Path(__file__).resolve().parents[2]
    if exists(checkout / "pyproject.toml"):
        return checkout / ".jars"
    return Path.home() / ".cache/pykraft/jars"


def java() -> str:
    """Return the path of `java`. Raises LabError if it is missing."""
    return programs.require({"java": 0})[0]


def require_programs(versions: Collection[str], *, compiled: Collection[str] = ()) -> None:
    """Check for java, javac and mvn as far as they are needed, and raise one LabError that lists all problems.

    `versions` are the Kafka releases to run, and `compiled` those for which the lab's Java clients are needed.
    """
    needs_jdk_version = compiled or any(map(has_no_zookeeper, versions))
    needed = {"java": programs.JDK_VERSION if needs_jdk_version else KAFKA_3_JAVA_VERSION}
    if not all(exists(classes_directory(version)) for version in compiled):
        needed["javac"] = programs.JDK_VERSION
    if not all(map(is_present, versions)):
        needed["mvn"] = 0
    programs.require(needed, downloads.advice())


def is_present(version: str = DEFAULT_VERSION) -> bool:
    """Return whether this release's jars are available, either in `$PYKRAFT_KAFKA_HOME` or in the cache."""
    return version in downloads.downloads() or _is_complete(cache_folder() / version)


def _is_complete(home: Path) -> bool:
    """Return whether a download is marked as complete and is intact."""
    return exists(home / "complete") and _download_problem(home / "libs") is None


def _download_problem(libs: Path) -> str | None:
    """Return why the jars in a directory are unusable, or None. Maven 3 only warns of a wrong checksum."""
    found = sorted(libs.glob("[!.]*.jar"))  # An archive from macOS can leave hidden files such as ._kafka.jar.
    if not found:
        return "Maven has fetched no jars"
    if damaged := [jar.name for jar in found if not zipfile.is_zipfile(jar)]:
        return (
            f"the download of {', '.join(damaged)} is damaged: delete each of these jars from Maven's local repository"
            " (by default ~/.m2/repository), and try again"
        )
    return None


def class_path(version: str = DEFAULT_VERSION) -> str:
    """Return the class path of a release, for `java -cp`. Raises LabError if its jars have not been fetched."""
    if not is_present(version):
        raise LabError(
            f"the jars of Kafka {version} are not in {cache_folder()}, or are damaged: fetch them with"
            f" `python -m pykraft.lab.prepare {version}`"
        )
    return f"{downloads.downloads().get(version) or cache_folder() / version / 'libs'}/*"


def class_archive(version: str) -> Path:
    """Return the path of a release's class data sharing archive. The file is empty if this JVM cannot create one.

    The name depends on the JVM and the jars. Raises LabError if either is missing.
    """
    program = Path(java()).resolve()
    used = f"{program} {program.stat().st_mtime_ns} {class_path(version)}"
    return cache_folder() / version / f"classes-{hashlib.sha256(used.encode()).hexdigest()[:12]}.jsa"


def ensure(version: str = DEFAULT_VERSION, progress: Progress = lambda _: None) -> str:
    """Fetch the jars of a release through Maven unless they are present, and return the class path.

    `progress` receives a line every few seconds while Maven runs. Safe to call from several processes at once. Raises
    LabError if Java or Maven is missing, or if the download fails.
    """
    wanted = [("org.apache.kafka", name, version) for name in ("kafka_2.13", "kafka-tools")]
    if not is_present(version):
        require_programs([version])
        _ensure(version, cache_folder() / version, progress, [*wanted, *_logging(version)])
    return class_path(version)


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Hold an exclusive lock on the file `path` during the block."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _ensure(version: str, home: Path, progress: Progress, wanted: Sequence[tuple[str, ...]]) -> None:
    if not _is_complete(home):
        with locked(home / "lock"):
            if not _is_complete(home):
                _fetch(version, home, progress, wanted)


def _fetch(version: str, home: Path, progress: Progress, wanted: Sequence[tuple[str, ...]]) -> None:
    _, maven = programs.require({"java": 0, "mvn": 0})
    (home / "pom.xml").write_text(_pom(version, wanted))
    log = home / "maven.log"
    progress(f"fetching the jars of Kafka {version} with Maven into {home}")
    libs = Path(tempfile.mkdtemp(prefix="libs-", dir=home))
    goal = "org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies"
    with log.open("wb") as output:
        process = subprocess.Popen(
            [maven, "-B", "-ntp", goal, f"-DoutputDirectory={libs}"],
            cwd=home,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )
        try:
            _watch_maven(process, libs, log, progress)
            if problem := _download_problem(libs):
                raise LabError(problem, process="mvn", log=log)
        except BaseException:
            process.kill()
            process.wait()
            shutil.rmtree(libs, ignore_errors=True)
            raise
    (home / "complete").unlink(missing_ok=True)
    shutil.rmtree(home / "libs", ignore_errors=True)
    libs.chmod(0o755)
    libs.rename(home / "libs")
    (home / "complete").touch()
    progress(f"Kafka {version}: {len(list((home / 'libs').iterdir()))} jars")


def _watch_maven(process: subprocess.Popen[bytes], libs: Path, log: Path, progress: Progress) -> None:
    begun = real_time.monotonic()
    while True:
        try:
            code = process.wait(3)
        except subprocess.TimeoutExpired:
            elapsed_s = real_time.monotonic() - begun
            if elapsed_s > FETCH_TIMEOUT_S:
                reason = f"Maven has not finished within {FETCH_TIMEOUT_S:.0f} s"
                raise LabError(reason, process="mvn", log=log) from None
            progress(f"  {elapsed_s:3.0f} s: {len(list(libs.iterdir()))} jars")
            continue
        if code:
            reason = f"Maven exited with code {code}: is its repository reachable? {downloads.advice()}"
            raise LabError(reason, process="mvn", log=log)
        return


def _logging(version: str) -> list[tuple[str, str, str]]:
    if has_no_zookeeper(version):
        return [("org.apache.logging.log4j", name, "2.24.3") for name in ("log4j-core", "log4j-slf4j-impl")]
    return [("org.slf4j", "slf4j-reload4j", "1.7.36")]


def _pom(version: str, wanted: Sequence[tuple[str, ...]]) -> str:
    dependencies = "".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{number}</version>"
        f"{''.join(f'<classifier>{each}</classifier>' for each in classifier)}</dependency>\n"
        for group, artifact, number, *classifier in wanted
    )
    return (
        '<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>\n'
        f"<groupId>pykraft</groupId><artifactId>kafka-{version}</artifactId><version>1</version>\n"
        f"<dependencies>\n{dependencies}</dependencies></project>\n"
    )


def compiled(version: str = DEFAULT_VERSION) -> str:
    """Return the class path of a release plus the classes of `pykraft/lab/java/`, compiled on first use.

    Raises LabError if the jars or `javac` are missing, or if the sources do not compile.
    """
    libs = class_path(version)
    return f"{libs}:{compile_sources(version, JAVA_SOURCES, libs)}"  # The class archive needs the jars first.


def compile_sources(version: str, folder: Path, libs: str) -> Path:
    """Compile the Java files in `folder` on first use, and return the directory of the classes.

    Raises LabError if `javac` is missing, or if the sources do not compile.
    """
    classes = classes_directory(version, folder)
    if not exists(classes):
        with locked(classes.parent / "lock"):
            if not exists(classes):
                # The classes are kept, and JAVA_HOME may name an older JDK next time.
                compile_into(classes, folder, libs, "--release", str(programs.JDK_VERSION))
    return classes


def classes_directory(version: str, sources: Path = JAVA_SOURCES) -> Path:
    """Return the directory for the classes of the Java files in `sources`; it exists once they are compiled."""
    digest = hashlib.sha256(b"".join(map(Path.read_bytes, sorted(sources.rglob("*.java"))))).hexdigest()[:12]
    return cache_folder() / version / f"classes-{digest}"


def compile_into(classes: Path, folder: Path, libs: str, *options: str) -> None:
    """Compile the Java files in `folder` into the new directory `classes`, with javac's `options`. Raises LabError."""
    (javac,) = programs.require({"javac": programs.JDK_VERSION})
    target = Path(tempfile.mkdtemp(prefix="classes-", dir=classes.parent))
    sources = sorted(folder.rglob("*.java"))
    done = subprocess.run(
        [javac, *options, "-nowarn", "-proc:none", "-cp", libs, "-d", str(target), *map(str, sources)],
        capture_output=True,
        text=True,
        timeout=COMPILE_TIMEOUT_S,
        stdin=subprocess.DEVNULL,
        check=False,
    )
    if done.returncode:
        shutil.rmtree(target)
        raise LabError(f"{folder} does not compile:\n{done.stderr}", process="javac")
    target.chmod(0o755)  # Other users may need to read the classes.
    target.rename(classes)
