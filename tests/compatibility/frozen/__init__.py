"""Users' tests, one file for each release. They use only its public API, and are never edited."""
