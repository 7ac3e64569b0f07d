"""The machinery that the tests share: helpers, pytest plugins, and the programs behind `tools/test`."""
