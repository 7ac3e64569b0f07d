"""The tests of pykraft. README.md is a map of them."""
