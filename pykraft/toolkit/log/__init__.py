"""The tools for recorded metadata logs: read, verify, compare, edit, export, diagnose and recover.

`files` finds the segments and snapshots in the user's path, which may be an archive or the text of a dump, and reads
their batches. From there the data takes one of three ways:

* As metadata. `timeline` replays the records as single changes, and puts them into words. `diagnosis` and the Python
  API in `recorded` build on that.
* As bytes. `dumps` prints or exports the records, each of which `records` turns into text. `checks` reports every
  defect. Both go on after damage wherever Kafka's reader does.
* Into new files. `editing` writes a changed or anonymised copy, and `recovery` the log of a rebuilt quorum.

These invariants hold:

* No tool changes the log that it reads.
* Messages name the user's path, never an unpacked copy; see `origins`.
* A log can have millions of batches, most with a single record. `pykraft.core.log.no_ops` and `pykraft.core.log.joined`
  check a series of those in bulk, with every CRC. Any other batch is decoded by itself, and so is the first damaged one
  of a series. A replay decodes each distinct change of an ISR or leader once, `files.seek` finds an offset by binary
  search, and `timeline.bisection` continues from the state of its earlier probes.

Read `files.locate`, `files.reader` and `timeline.playback` first.
"""
