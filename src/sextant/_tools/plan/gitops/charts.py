"""A chart as its files, and what makes one safe to give to helm.

Templates can read neither files, variables nor the network. But helm follows links in a chart's folder, and loads any
URL or file that a values schema refers to. So it gets a copy without links and without such schemas.
"""

import gzip
import io
import re
import tarfile
from dataclasses import dataclass
from typing import Any

import orjson

from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.versions import highest
from sextant._tools.plan.tools import UnavailableError

type Contents = dict[str, bytes]

MAX_DEPTH = 10
_REFERENCES = ("$ref", "$dynamicRef", "$recursiveRef")
_BUILT_IN_DRAFT = re.compile(r"https?://json-schema\.org/(draft-0[467]/|draft/(2019-09|2020-12)/)?schema#?")
_SUBCHART_ARCHIVE = re.compile(r"(charts/[^/]+/)*charts/[^/]+\.tgz", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Dependency:
    """A subchart, with its version or range."""

    name: str
    version: str
    repository: str


def unpacked(archive: bytes, name: str, allowance: files.Allowance) -> Contents:
    contents = {path.partition("/")[2]: data for path, data in files.unpack(archive, name, allowance).items()}
    if "Chart.yaml" not in contents:
        raise UnavailableError(f"{name} is not a chart: it has no Chart.yaml")
    return {path: data for path, data in contents.items() if path not in ("", ".helmignore")}


def packed(contents: Contents) -> bytes:
    """Return an archive that depends on nothing but the files."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, data in sorted(contents.items()):
            member = tarfile.TarInfo(f"chart/{name}")
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    return gzip.compress(buffer.getvalue(), compresslevel=1, mtime=0)


def missing_dependencies(contents: Contents, allowance: files.Allowance) -> list[Dependency]:
    """Return the dependencies that are not in ``charts/``, in their locked versions."""
    present = set()
    for path, data in contents.items():
        if re.fullmatch(r"charts/[^/]+(\.tgz|/Chart\.yaml)", path):
            metadata = unpacked(data, path, allowance)["Chart.yaml"] if path.endswith(".tgz") else data
            present.add(str(files.mapping(metadata, path).get("name")))
    declared = _dependencies(contents, "Chart.yaml") or _dependencies(contents, "requirements.yaml")
    locked = _dependencies(contents, "Chart.lock") or _dependencies(contents, "requirements.lock")
    return list(dict.fromkeys(_pinned(one, locked) for one in declared if one.name not in present))


def _pinned(dependency: Dependency, locked: list[Dependency]) -> Dependency:
    version = highest((one.version for one in locked if one.name == dependency.name), dependency.version)
    return Dependency(dependency.name, version or dependency.version, dependency.repository)


def _dependencies(contents: Contents, file: str) -> list[Dependency]:
    listed = files.mapping(contents.get(file, b""), file).get("dependencies") or []
    if not isinstance(listed, list) or not all(isinstance(one, dict) for one in listed):
        raise RenderError(f"{file}: dependencies must be a list of mappings")
    return [Dependency(*(str(one.get(key) or "") for key in ("name", "version", "repository"))) for one in listed]


def confine_schemas(contents: Contents, allowance: files.Allowance, depth: int = 0) -> bool:
    """Remove the values schemas that refer to other documents, in subcharts too. Return whether there were any."""
    if depth > MAX_DEPTH:
        raise UnavailableError(f"subcharts are nested more than {MAX_DEPTH} deep")
    has_removed = False
    for path, data in list(contents.items()):
        if path.casefold().endswith("values.schema.json") and data.strip():
            schema = _self_contained(data)
            has_removed |= schema is None
            contents[path] = schema or b"{}"
        elif _SUBCHART_ARCHIVE.fullmatch(path):
            subchart = unpacked(data, path, allowance)
            has_removed |= confine_schemas(subchart, allowance, depth + 1)
            contents[path] = packed(subchart)
    return has_removed


def _self_contained(text: bytes) -> bytes | None:
    """Return a schema as it was understood here, or None if helm might load more for it."""
    try:
        schema = orjson.loads(text)
        orjson.dumps(schema)  # which has a lower limit of depth
    except orjson.JSONDecodeError, orjson.JSONEncodeError:
        return None
    pending = [schema]
    while pending:
        node = pending.pop()
        if isinstance(node, list):
            pending += node
        elif isinstance(node, dict):
            if any(_leads_out(key, value) for key, value in node.items()):
                return None
            for keyword in ("$id", "id"):  # Helm 3 would resolve "#/..." against this URL, and may load it
                if isinstance(node.get(keyword), str) and not node[keyword].startswith("#"):
                    del node[keyword]
            pending += node.values()
    return orjson.dumps(schema)


def _leads_out(keyword: str, value: Any) -> bool:
    if not isinstance(value, str):
        return False
    if keyword == "$schema":
        return not _BUILT_IN_DRAFT.fullmatch(value)
    return keyword in _REFERENCES and not value.startswith("#")
