"""Generated stories of the whole migration procedure, with the mistakes of an operator."""
