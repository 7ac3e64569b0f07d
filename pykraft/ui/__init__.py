"""The web UI: a cluster's metadata, requests and clients, live or at an earlier offset of its metadata log."""
