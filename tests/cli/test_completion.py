"""`pykraft --print-completion`: the script is valid, and bash completes commands, options and paths with it."""

import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from pykraft.cli.main import SHELLS, main

ASK: Final = """
source "$1"; shift
complete -p pykraft >&2
COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
_shtab_pykraft pykraft "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
echo "${COMPREPLY[@]}"
"""


def printed(shell: str, capsys: pytest.CaptureFixture[str]) -> str:
    with pytest.raises(SystemExit) as ended:
        main(["--print-completion", shell])
    assert ended.value.code == 0
    return capsys.readouterr().out


@pytest.mark.parametrize("shell", SHELLS)
def test_the_completion_script_of_each_shell_includes_the_subcommands(
    shell: str, capsys: pytest.CaptureFixture[str]
) -> None:
    script = printed(shell, capsys)
    assert all(word in script for word in ("preflight", "bisect", "delete-controller"))


def test_bash_completes_commands_options_and_paths(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    script = tmp_path / "completion"
    script.write_text(printed("bash", capsys))
    subprocess.run(["bash", "-n", script], check=True)
    (tmp_path / "metadata").mkdir()
    (tmp_path / "meta.properties").touch()
    for typed, expected in {
        "log du": "dump",
        "log image --u": "--until",
        "lab up --mode k": "kraft",
        "log verify met": "meta.properties metadata",
        "log diff metad": "metadata",
        "controller --data me": "metadata",
    }.items():
        command = ["bash", "-c", ASK, "bash", str(script), "pykraft", *typed.split(" ")]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
        assert " ".join(sorted(done.stdout.split())) == expected, done.stderr


def test_print_completion_without_shtab_names_the_extra_to_install(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "shtab", None)
    with pytest.raises(SystemExit) as ended:
        main(["--print-completion", "bash"])
    assert ended.value.code == 2
    assert "install pykraft again with the extra [completion]" in capsys.readouterr().err
