"""The request journal: records the requests and responses of a node, in memory or in a file."""
