"""`tools/test nightly`: runs the tests with more releases and new seeds, within a time budget."""
