"""`tools/generate` detects and rewrites outdated generated files. The lint step runs this check on the repository."""

import pytest

from tools.generators import __main__ as generators
from tools.generators.output import Output


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """A directory with an up-to-date, an edited, an obsolete and a missing generated file, plus an unrelated file."""
    texts = {tmp_path / f"{name}.md": name for name in ("current", "stale", "missing")}
    for name, text in {"current.md": "current", "stale.md": "edited", "gone.md": "", "own.txt": ""}.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(generators, "ROOT", tmp_path)
    monkeypatch.setattr(generators, "outputs", lambda: [Output(texts, [tmp_path / "*.md"]), Output({})])
    return tmp_path


def contents(directory):
    return {path.name: path.read_text() for path in directory.iterdir()}


def test_the_check_flag_lists_outdated_generated_files_without_changing_them(directory, capsys):
    before = contents(directory)
    assert generators.main(["--check"]) == 1
    assert capsys.readouterr().out.splitlines() == [
        "gone.md is no longer generated: run tools/generate",
        "missing.md is missing: run tools/generate",
        "stale.md is stale: run tools/generate",
    ]
    assert contents(directory) == before


def test_the_check_flag_passes_after_the_files_are_regenerated(directory):
    assert (generators.main([]), generators.main(["--check"])) == (0, 0)
    assert contents(directory) == {"current.md": "current", "stale.md": "stale", "missing.md": "missing", "own.txt": ""}
