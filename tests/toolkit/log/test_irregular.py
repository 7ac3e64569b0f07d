"""The log commands accept unusual records that Kafka accepts, and report as damage those that Kafka rejects."""

import json
import shutil

import pytest

from pykraft.cli.main import main
from pykraft.core.log.batch import iter_batches
from tests.conformance.irregular_logs import batch
from tests.toolkit.log.logs import INCIDENT

REGULAR = INCIDENT / "follower"


def rewritten(directory, **fields):
    """Copy a log written by Kafka, setting `fields` in each record of its multi-record data batches."""
    for path in shutil.copytree(REGULAR, directory / "log").rglob("*.log"):
        data, position, parts = path.read_bytes(), 0, []
        for header, values, _ in iter_batches(data):
            parts.append(data[position : position + header.size])
            position += header.size
            if len(values) > 1 and not header.is_control:
                parts[-1] = batch(values, offset=header.base_offset, epoch=header.leader_epoch, **fields)
        path.write_bytes(b"".join(parts))
    return directory / "log"


def output(capsys, command, log):
    code = main(["log", command, str(log), *["--json"] * (command != "image"), *["--compact"] * (command == "image")])
    return code, [json.loads(line) for line in capsys.readouterr().out.splitlines()]


@pytest.mark.parametrize("fields", [{"offset_delta": 0}, {"attributes": 1}, {"rest": b"unused"}])
@pytest.mark.parametrize("command", ["history", "diagnose", "image", "verify"])
def test_log_commands_warn_once_and_give_the_same_result_if_records_are_unusually_encoded(
    tmp_path, capsys, caplog, command, fields
):
    def result(log):
        code, rows = output(capsys, command, log)
        return code, [row if command == "image" else (row["kind"], row["offset"]) for row in rows]

    assert result(rewritten(tmp_path, **fields)) == result(REGULAR)
    assert len([each for each in caplog.messages if "irregular" in each]) == 1


def test_records_with_keys_are_reported_as_damage_not_as_a_gap(tmp_path, capsys):
    log = rewritten(tmp_path, key=b"key")
    code, findings = output(capsys, "verify", log)
    assert code == 1
    assert {"key" in each["finding"] for each in findings} == {True}
    assert main(["log", "history", str(log)]) == 2
    assert "--salvage" not in capsys.readouterr().err
