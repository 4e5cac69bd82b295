"""What Go's standard library accepts from clients, which therefore rely on it: the one place for all servers."""

import base64
import posixpath
import re
from email.parser import HeaderParser
from email.utils import collapse_rfc2231_value
from typing import Final
from urllib.parse import quote

from sextant._shared.wire.http.messages import Handler, Reply, Request, Response

MAX_FORM_PARTS: Final = 1000
_MAX_PART_HEAD_BYTES: Final = 4096
_BLANK_LINE: Final = re.compile(rb"(?:\A|\n)\r?(?:\n|\Z)")


def decode_base64(text: str) -> bytes:
    """Decode padded standard base64, skipping line ends. Raises ValueError for any other stray character."""
    return base64.b64decode(without_line_ends(text), validate=True)


def without_line_ends(text: str) -> str:
    return text.replace("\r", "").replace("\n", "")


def clean_path_redirect(request: Request) -> Response | None:
    """Return ``ServeMux``'s redirect for a path with empty, ``.`` or ``..`` segments, or None if the path is clean.

    The request is never rewritten: its client asks again, so whatever authorizes by path sees the one that is served.
    """
    path = request.path
    if not path.startswith("/") or ("//" not in path and "/." not in path):
        return None
    clean = posixpath.normpath("/" + path.lstrip("/"))
    if path.endswith("/") and clean != "/":
        clean += "/"
    if clean == path:
        return None
    # browsers read a backslash as a slash, so it could name another host
    location = quote(clean, safe="/%:@!$&'()*+,;=", encoding="latin-1", errors="replace")
    return Response(307, [("location", f"{location}?{request.raw_query}" if request.raw_query else location)])


def redirecting_unclean_paths(handler: Handler) -> Handler:
    """Wrap ``handler`` so that an unclean path, if it is not found as it is, is redirected to the clean one."""

    async def handle(request: Request) -> Reply:
        reply = await handler(request)
        if isinstance(reply, Response) and reply.status == 404:
            return clean_path_redirect(request) or reply
        return reply

    return handle


def multipart_fields(content_type: str, body: bytes) -> list[tuple[str, str]]:
    """Return the names and values of a ``multipart/form-data`` body. As for Go's ``FormValue``, files are no values.

    Raises:
        ValueError: it is malformed, or has more than ``MAX_FORM_PARTS`` parts.

    """
    boundary = HeaderParser().parsestr(f"content-type: {content_type}").get_boundary()
    if not boundary:
        raise ValueError("no multipart boundary param in Content-Type")
    delimiter = rb"\n--%b(--)?[ \t]*+\r?(?=\n|\Z)" % re.escape(boundary.encode("latin-1"))
    body = b"\n" + body
    fields: list[tuple[str, str]] = []
    start = 0
    for count, found in enumerate(re.finditer(delimiter, body)):
        if count > MAX_FORM_PARTS:
            raise ValueError(f"multipart: more than {MAX_FORM_PARTS} parts")
        if count and (field := _field(body[start : found.start()].removesuffix(b"\r"))):
            fields.append(field)
        if found[1]:
            return fields
        start = found.end() + 1
    raise ValueError("multipart: the closing boundary is missing")


def _field(part: bytes) -> tuple[str, str] | None:
    blank = _BLANK_LINE.search(part)
    if blank is None or blank.start() > _MAX_PART_HEAD_BYTES:
        raise ValueError(f"multipart: the headers of a part do not end within {_MAX_PART_HEAD_BYTES} bytes")
    headers = HeaderParser().parsestr(part[: blank.start()].decode(errors="replace"))
    name = headers.get_param("name", header="content-disposition")
    if not name or headers.get_filename():
        return None
    return collapse_rfc2231_value(name), part[blank.end() :].decode(errors="replace")
