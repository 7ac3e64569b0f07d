"""Does what the operator of a recovery does: runs the commands, pastes the printed steps, and reads saved files."""

import io
import re
import subprocess
import zipfile
from contextlib import redirect_stderr, redirect_stdout

from pykraft.cli.main import main


def log_command(*words):
    """Return the exit code, stdout and stderr of `pykraft log`."""
    with redirect_stdout(io.StringIO()) as printed, redirect_stderr(io.StringIO()) as errors:
        code = main(["log", *map(str, words)])
    return code, printed.getvalue(), errors.getvalue()


def output_of(*words):
    code, printed, errors = log_command(*words)
    assert code == 0, errors
    return printed


def host_commands(text):
    """Extract each host's shell script from the instructions that `log recover` has printed."""
    return re.findall(r"^sh -eu <<'END'\n.*?^END$", text, re.MULTILINE | re.DOTALL)


def in_shell(commands):
    # Flushing every disk of the machine takes seconds, and no test cuts the power.
    commands = commands.replace("\nsync\n", "\n")
    return subprocess.run(["sh"], input=f"{commands}\n", text=True, capture_output=True, timeout=120, check=False)


def paste(text):
    for commands in host_commands(text):
        done = in_shell(commands)
        assert (done.returncode, done.stderr) == (0, ""), done.stderr


def saved_segments(log_dir, partition):
    return sorted(log_dir.glob(f"*.{partition}.*saved-*.log"))


def without_config_file(survey):
    """Copy a survey without its `config_file` field, which the oldest stored surveys lack, and return the new path."""
    target = f"{survey}.old"
    with zipfile.ZipFile(survey) as new, zipfile.ZipFile(target, "w") as old:
        for name in new.namelist():
            old.writestr(name, re.sub(rb',"config_file":(null|"[a-z-]+")', b"", new.read(name)))
    return target
