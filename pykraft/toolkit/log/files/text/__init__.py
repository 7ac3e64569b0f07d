"""Reads the output of kafka-dump-log or `pykraft log dump --json` as a metadata log.

A text that lacks records, for example after grep, is called an *excerpt*. To make an excerpt replayable, its missing
records, brokers and topics are replaced by placeholders, called *stand-ins*.
"""
