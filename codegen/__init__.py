"""Generates the typed modules of `pykraft.protocol` from `schemas/`. pykraft itself never imports this package."""
