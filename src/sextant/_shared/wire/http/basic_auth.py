"""The header value of HTTP basic authentication (RFC 7617)."""

import base64
from urllib.parse import unquote_to_bytes, urlsplit


def basic_header(user: str | bytes, password: str | bytes) -> str:
    """Return the value of an ``Authorization`` header; text is encoded as UTF-8."""
    pair = b":".join(part.encode() if isinstance(part, str) else part for part in (user, password))
    return f"Basic {base64.b64encode(pair).decode()}"


def extract_login(url: str) -> tuple[str, str]:
    """Return a URL without its login, and the ``Authorization`` header for that login, or "" if it has none."""
    parts = urlsplit(url)
    login, _, authority = parts.netloc.rpartition("@")
    if not login:
        return url, ""
    user, _, password = login.partition(":")
    return parts._replace(netloc=authority).geturl(), basic_header(unquote_to_bytes(user), unquote_to_bytes(password))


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
