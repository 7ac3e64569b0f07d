"""Shortens texts that can quote a client's input, before they are logged or sent."""


def shortened(text: str, length_max: int) -> str:
    """Return `text`, with its middle replaced by a count of the omitted characters if it exceeds `length_max`."""
    if len(text) <= length_max:
        return text
    half = length_max // 2
    return f"{text[:half]}… ({len(text) - 2 * half} characters left out) …{text[-half:]}"
