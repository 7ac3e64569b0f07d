"""The pykraft command, one module per subcommand.

`main` finds the subcommand, and imports only its module. That module declares its options on the parser of `common`,
calls another package, and prints the result. `argument_types` parses durations and sizes, `cluster_common` has the
options that reach ZooKeeper and controllers, and `usage_advice` says how to correct a wrong command line.

These invariants hold:

* A command only parses and prints. Its decisions are in the package that it calls.
* The exit code is 0 for success, 1 if a check has failed, and 2 if there is no result.

Read `main` and `common` first.
"""
