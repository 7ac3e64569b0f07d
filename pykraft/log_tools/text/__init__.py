"""The text of kafka-dump-log, and the lines of `pykraft log dump --json`, as a source of batches."""
