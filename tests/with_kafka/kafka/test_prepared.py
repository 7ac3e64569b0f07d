"""The lab's JVMs load Kafka's classes from the prepared class data sharing archive."""

import subprocess
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.lab.prepare import prepare


def test_kafkas_classes_are_loaded_from_the_class_data_sharing_archive(tmp_path: Path) -> None:
    prepare()
    loaded = tmp_path / "loaded"
    for class_path in (jars.class_path(), jars.compiled()):
        command = jvm_command(
            jars.DEFAULT_VERSION,
            tmp_path,
            "kafka.tools.StorageTool",
            ["random-uuid"],
            class_path=class_path,
            log_level="ERROR",
            jvm_options=(f"-Xlog:class+load:file={loaded}",),
        )
        done = subprocess.run(command, capture_output=True, text=True, check=True)
        assert len(done.stdout.splitlines()) == 1, "it says something besides the id"
        archived = [line for line in loaded.read_text().splitlines() if "source: shared objects file (top)" in line]
        assert any("kafka.utils" in line for line in archived)
