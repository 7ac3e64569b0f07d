"""Every finding of `diagnose` on kafka-dump-log's text is confirmed by the binary log."""

import re

import pytest

from pykraft import open_log
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.timeline.points import Window
from tests.toolkit.log.samples import DATA, dump_text

SEGMENTS = sorted(path for top in ("diagnosis", "incident", "log", "replay") for path in (DATA / top).rglob("*.log"))
TOOL_COMMAND = re.compile(r"`kafka-[^`]*`")


def findings(path):
    return diagnose(open_log(path).reader, Window(), None, 1).findings(with_risks=True)


@pytest.mark.integration
@pytest.mark.parametrize("segment", SEGMENTS, ids=lambda path: "-".join(path.relative_to(DATA).parts[:2]))
def test_findings_from_a_text_dump_are_consistent_with_those_from_the_binary_log(segment, tmp_path):
    release = segment.parent.name[:3] if segment.parent.name.startswith("4.") else "3.9"
    (tmp_path / "dump.txt").write_text(dump_text(segment, release))
    of_log, of_text = findings(segment), findings(tmp_path / "dump.txt")
    held_back = {finding.controller for finding in of_log if finding.kind in ("mixed-releases", "stale-controller")} - {
        None
    }
    for finding in of_text:
        if (
            finding.kind == "mixed-releases" and finding.controller is not None
        ):  # The text does not say whether it votes.
            assert finding.controller in held_back
            assert "voter" not in finding.text
        else:
            assert finding.text in [other.text for other in of_log]
        assert {*TOOL_COMMAND.findall(finding.repair)} <= {
            *TOOL_COMMAND.findall(" ".join(one.repair for one in of_log))
        }
    assert held_back <= {finding.controller for finding in of_text}
