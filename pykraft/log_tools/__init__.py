"""The tools for recorded metadata logs: read, verify, compare, edit, export, diagnose and recover."""
