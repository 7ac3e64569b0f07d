"""Installs pykraft and its development tools, in the versions of constraints.txt."""
