"""The pykraft command, one module per subcommand.

`main` finds the subcommand, and imports only its module. That module declares its options on the parser of
`shared.common`, calls another package, and prints the result. A command with several files, such as `log` or
`controller`, is a package. `container` turns the variables and mounted files of Kafka's container images into a
controller's properties.

These invariants hold:

* A command only parses and prints. Its decisions are in the package that it calls.
* The exit code is 0 for success, 1 if a check has failed, and 2 if there is no result.

Read `main` and `shared.common` first.
"""
