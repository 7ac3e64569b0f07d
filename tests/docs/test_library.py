"""docs/library.md: its examples print what they show, and its list of stable names is complete and true."""

import doctest
import re
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import pykraft
from tests.toolkit.log.samples import CONTROLLER_DATA

PAGE: Final = (Path(__file__).parents[2] / "docs/library.md").read_text()


def run_examples() -> dict[str, Any]:
    """Run the examples in docs/library.md as one doctest, and return the variables that they define."""
    examples = "\n".join(re.findall(r"```pycon\n(.*?)```", PAGE, re.DOTALL))
    text = examples.replace("/var/kafka/metadata", str(CONTROLLER_DATA))
    defined: dict[str, Any] = {}
    test = doctest.DocTestParser().get_doctest(text, defined, "docs/library.md", None, 0)
    assert len(test.examples) > 10
    assert doctest.DocTestRunner().run(test, clear_globs=False).failed == 0
    return test.globs


def test_the_library_pages_examples_pass_and_its_stable_names_exist() -> None:
    found = run_examples()
    image: pykraft.MetadataImage = found["image"]
    topic = image.topics_by_name["orders"]
    objects = {
        "pykraft.RecordedLog": found["log"],
        "pykraft.LogRecord": found["record"],
        "pykraft.MetadataImage": image,
        "its brokers": image.brokers[1],
        "its topics": topic,
        "their partitions": topic.partitions[0],
        "pykraft.Frame": found["response"],
    }
    rows = re.findall(r"^\| `?([^|`]+?)`? \| (.*?) ?\|$", PAGE, re.MULTILINE)
    names = {name.removeprefix("pykraft.") for name, _ in rows if name.startswith("pykraft.")}
    assert names == set(pykraft.__all__) == set(dir(pykraft))
    for name, members in rows:
        for member in re.findall(r"`(\w+)`", members):
            assert hasattr(objects[name], member), f"{name}.{member}"


def test_importing_pykraft_imports_nothing_else() -> None:
    program = "import sys; before = set(sys.modules); import pykraft; print(*set(sys.modules) - before)"
    done = subprocess.run([sys.executable, "-E", "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["pykraft"]
