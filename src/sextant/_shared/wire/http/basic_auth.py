"""The header value of HTTP basic authentication (RFC 7617)."""

import base64


def basic_header(user: str | bytes, password: str | bytes) -> str:
    """Return the value of an ``Authorization`` header; text is encoded as UTF-8."""
    pair = b":".join(part.encode() if isinstance(part, str) else part for part in (user, password))
    return f"Basic {base64.b64encode(pair).decode()}"


def parse_basic_header(header: str) -> tuple[bytes, bytes]:
    """Return the user and the password of a Basic ``Authorization`` header.

    Raises:
        ValueError: it is malformed or has another scheme; the message is that of the OpenTelemetry Collector.

    """
    scheme, _, encoded = header.partition(" ")
    try:
        user, colon, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except ValueError:
        raise ValueError("invalid authorization header") from None
    if scheme.lower() != "basic" or not colon:
        raise ValueError("invalid authorization scheme prefix")
    return user, password
