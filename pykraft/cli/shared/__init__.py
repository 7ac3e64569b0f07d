"""What several commands share: the parser, common options, signals, and output to terminals and pipes."""
