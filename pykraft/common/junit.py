"""What the JUnit XML of chaos runs and of the conformance suites has in common."""

import re
from typing import Final
from xml.etree import ElementTree as ET

_NOT_IN_XML: Final = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
_TOTALS: Final = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}


def clean(value: str | None) -> str:
    """Replace the characters that XML and HTML do not allow."""
    return _NOT_IN_XML.sub("\N{REPLACEMENT CHARACTER}", value or "")


def document(root: ET.Element) -> bytes:
    """Add the totals to a `testsuites` element and to each of its suites, and return the file's content."""
    for each in (root, *root):
        each.attrib.update({name: str(len(each.findall(f".//{tag}"))) for name, tag in _TOTALS.items()})
    ET.indent(root)
    return b'<?xml version="1.0" encoding="utf-8"?>\n' + ET.tostring(root, "unicode").encode() + b"\n"
