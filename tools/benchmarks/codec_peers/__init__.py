"""The programs with which `tools/bench codec` measures each Python codec and Kafka's Java classes in a subprocess."""
