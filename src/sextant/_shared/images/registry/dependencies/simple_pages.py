"""A project's page in Python's simple repository API, in HTML (PEP 503) and JSON (PEP 691, 700). No I/O."""

import contextlib
import re
from html import escape
from html.parser import HTMLParser
from urllib.parse import quote, unquote, urldefrag, urljoin

import msgspec

from sextant._shared.images.registry.dependencies.errors import ProxyError

JSON, HTML, LEGACY_HTML = "application/vnd.pypi.simple.v1+json", "application/vnd.pypi.simple.v1+html", "text/html"
_SHA256 = re.compile(r"[0-9a-f]{64}")


class File(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True):
    """A file on a project's page. ``dist_info_metadata`` is the older name of ``core_metadata`` (PEP 658, 714)."""

    filename: str
    url: str
    hashes: dict[str, str]
    requires_python: str | None = None
    yanked: bool | str | None = False
    size: int | None = None
    upload_time: str | None = None
    core_metadata: bool | dict[str, str] | None = None
    dist_info_metadata: bool | dict[str, str] | None = None

    @property
    def sha256(self) -> str:
        return _sha256(self.hashes)

    @property
    def metadata_sha256(self) -> str:
        """The SHA-256 of the file's core metadata; "" if the index does not offer that, or gives none."""
        hashes = self.dist_info_metadata if self.core_metadata is None else self.core_metadata
        return _sha256(hashes) if isinstance(hashes, dict) else ""


class _Page(msgspec.Struct, frozen=True):
    files: list[File]


def _sha256(hashes: dict[str, str]) -> str:
    return digest if _SHA256.fullmatch(digest := hashes.get("sha256", "").lower()) else ""


def parse_page(page: bytes, url: str) -> list[File]:
    """Return the files on a project's page, which is JSON or HTML, with absolute URLs."""
    try:
        if page.lstrip().startswith(b"{"):
            files = msgspec.json.decode(page, type=_Page).files
        else:
            parser = _Links()
            parser.feed(page.decode(errors="replace"))
            files, url = parser.files, urljoin(url, parser.base)
        safe = "%/:?&=@+,;~[]!$'()*"
        return [msgspec.structs.replace(one, url=quote(urldefrag(urljoin(url, one.url)).url, safe)) for one in files]
    except (msgspec.DecodeError, ValueError, AssertionError) as problem:  # html.parser asserts on bad declarations
        raise ProxyError(f"{url} is not a page of the simple repository API: {problem}") from problem


class _Links(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.files: list[File] = []
        self.base = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = dict(attrs)
        url, _, fragment = (given.get("href") or "").partition("#")
        if tag == "base":
            self.base = self.base or url
        elif tag == "a" and url:
            metadata = given.get("data-core-metadata", given.get("data-dist-info-metadata"))
            file = File(
                filename=unquote(url.partition("?")[0].rpartition("/")[2]),
                url=url,
                hashes=_hashes(fragment),
                requires_python=given.get("data-requires-python"),
                yanked="data-yanked" in given and (given["data-yanked"] or True),
                upload_time=given.get("data-upload-time"),
                core_metadata=_hashes(metadata) if metadata else None,
            )
            self.files.append(file)


def _hashes(text: str) -> dict[str, str]:
    algorithm, _, digest = text.partition("=")
    return {algorithm: digest}


def negotiate(accept: str) -> str:
    """Return the content type that an ``Accept`` header prefers. A client that names none of them gets plain HTML."""
    qualities = {}
    for entry in accept.lower().replace(".simple.latest+", ".simple.v1+").split(","):
        media_type, *parameters = (part.strip() for part in entry.split(";"))
        with contextlib.suppress(ValueError):
            qualities[media_type] = next((float(text[2:]) for text in parameters if text.startswith("q=")), 1.0)
    acceptable = [media_type for media_type in (JSON, HTML, LEGACY_HTML) if qualities.get(media_type, 0) > 0]
    return max(acceptable, key=qualities.__getitem__, default=LEGACY_HTML)


def write_json(project: str, files: list[File], versions: list[str]) -> bytes:
    """Write a project's page in JSON. Version 1.1 requires each file's size, which not every upstream gives."""
    version = "1.1" if all(file.size is not None for file in files) else "1.0"
    return msgspec.json.encode(
        {"meta": {"api-version": version}, "name": project, "versions": versions, "files": files}
    )


def write_html(project: str, files: list[File]) -> bytes:
    lines = ['<!DOCTYPE html>\n<meta name="pypi:repository-version" content="1.0">', f"<title>{project}</title>"]
    for file in files:
        metadata = file.metadata_sha256 and f"sha256={file.metadata_sha256}"
        attributes = {
            "href": file.url + (f"#sha256={file.sha256}" if file.sha256 else ""),
            "data-requires-python": file.requires_python,
            "data-yanked": "yanked upstream" if file.yanked is True else file.yanked or None,
            "data-upload-time": file.upload_time,
            "data-core-metadata": metadata,
            "data-dist-info-metadata": metadata,
        }
        text = " ".join(f'{name}="{escape(value)}"' for name, value in attributes.items() if value)
        lines.append(f"<a {text}>{escape(file.filename)}</a><br>")
    return "\n".join(lines).encode(errors="replace")
