"""Command lines of the small JVMs that run Kafka, ZooKeeper and their tools."""

import json
from pathlib import Path

from pykraft.common.path_checks import exists
from pykraft.lab import jars


def jvm_command(
    version: str,
    folder: Path,
    main: str,
    arguments: list[str],
    *,
    class_path: str | None = None,
    heap_mb: int = 256,
    log_level: str = "INFO",
    log_target: str = "System.out",
    jvm_options: tuple[str, ...] = (),
) -> list[str]:
    """Return the command line of a small JVM, and write its logging configuration into `folder`.

    `log_target` is `System.out` or `System.err`. The JVM uses SerialGC and only the first JIT compiler tier, because
    several such JVMs share a few cores.
    """
    class_path = class_path or jars.class_path(version)
    folder.mkdir(parents=True, exist_ok=True)
    layout = "[%d] %p %m (%c)%n"
    if jars.has_no_zookeeper(version):
        settings = folder / "log4j2.properties"
        settings.write_text(
            f"status=warn\nappender.out.type=Console\nappender.out.name=out\n"
            f"appender.out.target={log_target.upper().replace('.', '_')}\n"
            "appender.out.layout.type=PatternLayout\n"
            f"appender.out.layout.pattern={layout}\n"
            f"rootLogger.level={log_level}\nrootLogger.appenderRef.out.ref=out\n"
        )
        logging = f"-Dlog4j2.configurationFile={settings}"
    else:
        settings = folder / "log4j.properties"
        settings.write_text(
            f"log4j.rootLogger={log_level}, out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n"
            f"log4j.appender.out.target={log_target}\nlog4j.appender.out.layout=org.apache.log4j.PatternLayout\n"
            f"log4j.appender.out.layout.ConversionPattern={layout}\n"
        )
        logging = f"-Dlog4j.configuration=file:{settings}"
    return [
        jars.java(),
        f"-Xmx{heap_mb}m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        *_class_archive(version, class_path),
        "-Djava.awt.headless=true",
        *jvm_options,
        logging,
        "-cp",
        class_path,
        main,
        *arguments,
    ]


def client_command(version: str, folder: Path, main: str, settings: object) -> list[str]:
    """Return the command line of a class of `pykraft/lab/java/`. It logs to stderr, because its stdout is JSON."""
    arguments, classes = [json.dumps(settings)], jars.compiled(version)
    return jvm_command(version, folder, main, arguments, class_path=classes, log_level="WARN", log_target="System.err")


def _class_archive(version: str, class_path: str) -> list[str]:
    """Return the options that load Kafka's classes from the class archive, if this class path has one.

    The JVM silently ignores an archive that does not match.
    """
    if not jars.is_present(version) or not class_path.startswith(jars.class_path(version)):
        return []
    archive = jars.class_archive(version)
    is_there = exists(archive) and archive.stat().st_size
    return [f"-XX:SharedArchiveFile={archive}", "-Xlog:cds*=off"] if is_there else []
