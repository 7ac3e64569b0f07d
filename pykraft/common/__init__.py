"""Small helpers that every package may use: addresses, documents, format versions, the terminal, users' files."""
