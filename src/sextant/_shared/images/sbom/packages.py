"""Parsing package manager databases and lock files into SBOM packages."""

import re
import tomllib
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from email.parser import HeaderParser
from functools import partial
from urllib.parse import quote

import orjson
from packaging.utils import canonicalize_name

from sextant._shared.foundation.formats.encodings import searchable_text
from sextant._shared.images.errors import ImageError

_OS_RELEASE = ("etc/os-release", "usr/lib/os-release")
_DISTRIBUTORS = {"pypi": "Python Package Index", "npm": "npm registry", "cargo": "crates.io"}
_REQUIREMENT = re.compile(r"([A-Za-z0-9][\w.-]*+)\s*+(?:\[[^\]]*+\])?\s*+(?:===?\s*+([\w.!+-]++)(?!\*)|[<>~!=;@#]|$)")


@dataclass(frozen=True, slots=True, order=True)
class Package:
    """An SBOM package. ``type`` and ``namespace`` are package URL fields; ``location`` is the file that lists it."""

    type: str
    name: str
    version: str
    license: str = field(default="", compare=False)
    namespace: str = ""
    location: str = field(default="", compare=False)
    author: str = field(default="", compare=False)
    """The author or maintainer that the package's metadata names."""

    @property
    def supplier(self) -> str:
        """The package's author, else the owner of its Go module path, else the registry that distributes it."""
        if self.author:
            return self.author
        if self.type == "golang":
            host, *path = self.name.split("/")
            return "The Go Authors" if host in ("stdlib", "golang.org") else "/".join([host, *path[:-1][:1]])
        return _DISTRIBUTORS.get(self.type) or self.namespace

    @property
    def purl(self) -> str:
        path = quote(f"{self.namespace}/{self.name}".lstrip("/"))
        return f"pkg:{self.type}/{path}" + (f"@{quote(self.version, safe=':')}" if self.version else "")


def _python_metadata(text: str) -> Iterator[Package]:
    fields = HeaderParser().parsestr(text.partition("\n\n")[0])
    terms = str(fields["License-Expression"] or fields["License"] or "")
    if fields["Name"]:
        terms = "" if "\n" in terms or terms == "UNKNOWN" else terms
        people = (
            _name_of(str(fields[key] or "")) for key in ("Author", "Author-email", "Maintainer", "Maintainer-email")
        )
        yield Package("pypi", fields["Name"], fields["Version"] or "", terms, author=next(filter(None, people), ""))


def _name_of(contact: str) -> str:
    """Return the first name in ``NAME <ADDRESS>, ...``; "" if there is only an address."""
    name = " ".join(re.split(r"[<(]", contact)[0].replace('"', "").split())
    return "" if name == "UNKNOWN" or "@" in name else name


def _requirements(text: str) -> Iterator[Package]:
    for line in text.splitlines():
        if found := _REQUIREMENT.match(line.strip()):
            yield Package("pypi", found[1], found[2] or "")


def _toml_lock(kind: str, text: str) -> Iterator[Package]:
    document = tomllib.loads(text)
    for package in document.get("package") or document.get("packages") or ():
        yield Package(kind, str(package["name"]), str(package.get("version", "")))


def _npm_lock(text: str) -> Iterator[Package]:
    document = orjson.loads(text)
    pending = deque((document.get("packages") or document.get("dependencies") or {}).items())
    while pending:
        path, one = pending.popleft()
        if not document.get("packages"):  # version 1 is a tree
            pending += (one.get("dependencies") or {}).items()
        if path and "version" in one:
            name = one.get("name") or path.rpartition("node_modules/")[2]
            yield Package("npm", str(name), str(one["version"]), str(one.get("license", "")))


def _node_package(text: str) -> Iterator[Package]:
    try:
        fields = orjson.loads(text)
    except orjson.JSONDecodeError:
        return  # Node.js cannot load it either; packages ship such files for their tests
    if isinstance(fields, dict) and fields.get("name") and fields.get("version"):
        terms = fields.get("license")
        yield Package("npm", str(fields["name"]), str(fields["version"]), terms if isinstance(terms, str) else "")


def _go_module(text: str) -> Iterator[Package]:
    block: list[str] = []
    required: dict[str, tuple[str, str]] = {}
    replaced: dict[tuple[str, ...], tuple[str, str]] = {}
    for line in text.splitlines():
        match [*block, *line.partition("//")[0].split()]:
            case [verb, "("]:
                block = [verb]
            case [_, ")"]:
                block = []
            case ["require", name, version]:
                required[name] = (name, version)
            case ["replace", *old, "=>", name, version]:
                replaced[tuple(old)] = (name, version)
    for module in required.values():
        yield Package("golang", *(replaced.get(module) or replaced.get(module[:1]) or module))


def _paragraphs(text: str) -> Iterator[dict[str, str]]:
    for paragraph in text.split("\n\n"):
        yield {name: value.strip() for name, _, value in (line.partition(":") for line in paragraph.splitlines())}


def _dpkg(text: str) -> Iterator[Package]:
    for paragraph in _paragraphs(text):
        if "Package" in paragraph and paragraph.get("Status", " installed").endswith(" installed"):
            author = _name_of(paragraph.get("Maintainer", ""))
            yield Package("deb", paragraph["Package"], paragraph.get("Version", ""), namespace="debian", author=author)


def _apk(text: str) -> Iterator[Package]:
    return (
        Package(
            "apk",
            paragraph["P"],
            paragraph.get("V", ""),
            paragraph.get("L", ""),
            "alpine",
            author=_name_of(paragraph.get("m", "")),
        )
        for paragraph in _paragraphs(text)
        if "P" in paragraph
    )


type _Readers = dict[str, Callable[[str], Iterator[Package]]]
_INSTALLED: _Readers = {
    r"[^/]+\.(dist-info/METADATA|egg-info/PKG-INFO)": _python_metadata,
    r"var/lib/dpkg/status(\.d/[^/]+)?": _dpkg,
    r"lib/apk/db/installed": _apk,
    r"node_modules/\.package-lock\.json": _npm_lock,
    r"node_modules/(@[^/]+/)?[^/]+/package\.json": _node_package,
}
_DECLARED: _Readers = {
    r"requirements[^/]*\.(txt|lock)": _requirements,
    r"(uv|poetry|pdm)\.lock|pylock[^/]*\.toml": partial(_toml_lock, "pypi"),
    r"Cargo\.lock": partial(_toml_lock, "cargo"),
    r"package-lock\.json": _npm_lock,
    r"go\.mod": _go_module,
}


def _reader(path: str, readers: _Readers) -> Callable[[str], Iterator[Package]] | None:
    return next((read for pattern, read in readers.items() if re.search(f"(?:^|/)(?:{pattern})$", path)), None)


def tells_of_packages(path: str, *, declared: bool) -> bool:
    """Whether a file lists installed packages or, with ``declared``, a project's declared dependencies."""
    return path in _OS_RELEASE or _reader(path, _INSTALLED | _DECLARED if declared else _INSTALLED) is not None


def find_packages(files: Mapping[str, bytes]) -> list[Package]:
    """Return the packages listed in ``files``, sorted and deduplicated."""
    texts = {path: searchable_text(data).replace("\r\n", "\n") for path, data in files.items()}
    system = re.search(r"^ID=[\"']?([\w.-]+)", "\n".join(texts.get(path, "") for path in _OS_RELEASE), re.MULTILINE)
    found = set()
    for path in sorted(texts):
        read = _reader(path, _INSTALLED | _DECLARED)
        try:
            listed = list(read(texts[path])) if read else []
        except (ValueError, KeyError, TypeError, AttributeError) as problem:
            raise ImageError(f"{path} is not what its name says: {problem}") from problem
        for package in listed:
            name = canonicalize_name(package.name) if package.type == "pypi" else package.name
            found.add(
                replace(
                    package,
                    name=name,
                    namespace=system[1] if system and package.namespace else package.namespace,
                    location=path,
                )
            )
    return sorted(found)
