"""`pykraft conformance` reports only the known deviations for Apache Kafka's own controller."""

from pathlib import Path
from typing import Final

import pytest

from pykraft.cli import main
from pykraft.conformance.report import Verdict, load
from pykraft.lab.cluster import Lab, new_cluster_id
from tools.manual.conformance_matrix import Column, migrating_controller

SHORT: Final = ("C-FRM", "C-REG", "C-SNP", "C-CFG")
"""The groups of conformance cases that run here. All groups take half a minute; `tools/conformance` runs them."""


def test_kafkas_controller_passes_the_conformance_cases(lab: Lab, tmp_path: Path) -> None:
    controller = lab.kraft_controller(3000, new_cluster_id())
    path = tmp_path / "report.json"
    command = ["conformance", "controller", "--bootstrap-controller", controller.address, "--release", lab.version]
    chosen = [word for group in SHORT for word in ("--case", group)]
    assert main.main([*command, "--strict", "--disruptive", *chosen, "--report", str(path)]) == 0
    report = load(path)
    assert (report.target.name, report.target.version) == ("kafka", "3.9")
    assert report.summary["pass"] > 0.8 * len(report.cases)
    assert {"C-CFG-05", "C-SNP-02"} <= {each.id for each in report.cases if each.verdict is Verdict.KNOWN}


@pytest.mark.nightly
def test_kafkas_controller_passes_the_migration_conformance_cases(lab: Lab, tmp_path: Path) -> None:
    path = tmp_path / "report.json"
    command = ["conformance", *migrating_controller(lab, Column("kafka", lab.version)), "--release", lab.version]
    assert main.main([*command, "--strict", "--case", "C-MIG", "--timeout", "10", "--report", str(path)]) == 0
    others = {each.id: each.verdict for each in load(path).cases if each.verdict is not Verdict.PASS}
    assert others == dict.fromkeys(("C-MIG-50", "C-MIG-51"), Verdict.KNOWN)
