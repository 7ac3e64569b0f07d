"""A minimal parser that splits values in ASN.1's Distinguished Encoding Rules (ITU-T X.690)."""


def split_der(data: bytes) -> tuple[bytes, bytes]:
    """Return the content of the first value, and the bytes after that value. Raises ValueError."""
    if len(data) < 2:
        raise ValueError("a DER value is cut off")
    start, size = 2, data[1]
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(data[2:start])
    if start + size > len(data):
        raise ValueError("a DER value is cut off")
    return data[start : start + size], data[start + size :]


def der_values(data: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and the content of each of several consecutive values. Raises ValueError."""
    values = []
    while data:
        tag, (content, data) = data[0], split_der(data)
        values.append((tag, content))
    return values
