"""Every message that docs/troubleshooting.md quotes in its first column occurs in the source."""

import re

from tests.docs.checkout import ROOT


def test_every_message_quoted_in_the_troubleshooting_guide_exists_in_the_source():
    sources = (path.read_text("utf-8") for path in (ROOT / "pykraft").rglob("*.py") if "protocol" not in path.parts)
    text = re.sub(r'"\n\s*f?"', "", "".join(sources))  # joins the parts of a string that spans lines
    messages = re.findall(r"^\| `([^`]+)` \|", (ROOT / "docs/troubleshooting.md").read_text("utf-8"), re.MULTILINE)
    assert len(messages) > 20
    patterns = {message: r"\{[^}]+\}".join(map(re.escape, message.split("…"))) for message in messages}
    assert [message for message, pattern in patterns.items() if not re.search(pattern, text)] == []
