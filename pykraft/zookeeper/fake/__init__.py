"""An in-memory ZooKeeper with fault injection, and the znodes of a small cluster.

`tree` has the znodes, and `server` serves them to clients in this process. Other clients connect to the `listener`,
which passes their frames to `sessions` and `requests`. `wire` is their format, and `watches` has what each connection
waits for.
"""
