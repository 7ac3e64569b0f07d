"""Writes the table of the broker settings that the conformance cases need into docs/reference/conformance.md."""

from pathlib import Path
from typing import Final

from pykraft.conformance.broker.needed_settings import NEEDED_SETTINGS, NeededSetting
from tools.generators import page_parts

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference" / "conformance.md"


def render(page: str) -> str:
    """Return `page` with a regenerated table of the settings."""
    table = page_parts.table("setting | KRaft mode | ZooKeeper mode | why", map(_row, NEEDED_SETTINGS))
    return page_parts.put(page, "needed settings", table)


def _row(setting: NeededSetting) -> tuple[str, ...]:
    scope = f", only for {setting.only_for}" if setting.only_for else ""
    values = ("" if value is None else f"{value}{scope}" for value in (setting.kraft, setting.zookeeper))
    return f"`{setting.key}`", *values, setting.why
