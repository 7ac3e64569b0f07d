"""The tools for recorded metadata logs: read, verify, compare, edit, export, diagnose and recover.

`locate` finds the segments and snapshots in the user's path, which may be one of `archives` or the `text` of a dump.
`points` parses the offsets and times that the user names. From there the data takes one of three ways:

* As metadata. `reader` validates the batches and applies them to an image. `playback` splits that replay into single
  changes, which `changes` puts into words. `history`, `diagnosis`, `bisection` and the Python API in `recorded` build
  on these. `early` replays the records that precede the oldest snapshot of a trimmed log on a `partial_image`, and
  `completeness` tells the user what a result lacks.
* As bytes. `pykraft.core.log.batch_walk` goes on after damage wherever Kafka's reader does. `dump` prints the records
  in the format of `kafka_dump` or `json_dump`. `verify` also goes on after damage, and reports every defect.
* Into new files. `edit` writes a changed copy, in which `anonymise` can replace the names. `export` writes Parquet
  tables, and `recovery` the log of a rebuilt quorum.

These invariants hold:

* No tool changes the log that it reads.
* Messages name the user's path, never an unpacked copy; see `origins`.
* A log can have millions of batches, most with a single record. `pykraft.core.log.no_ops` and `pykraft.core.log.joined`
  check a series of those in bulk, with every CRC. Any other batch is decoded by itself, and so is the first damaged one
  of a series. A replay decodes each distinct change of an ISR or leader once, `seek` finds an offset by binary search,
  and `bisection` continues from the state of its earlier probes.

Read `locate`, `reader` and `playback` first.
"""
