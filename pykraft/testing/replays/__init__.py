"""The fixture that serves a recorded metadata log to brokers."""
