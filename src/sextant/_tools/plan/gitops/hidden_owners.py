"""The Applications, Kustomizations and HelmReleases in the files of a part that cannot be rendered.

A plain manifest says exactly which paths its owner reads. A template, a patch or a file of values only hints at them.
"""

import posixpath
import re
from typing import NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.staging import FILE_NAMES
from sextant._tools.plan.tools import UnavailableError

DECLARES_OWNERS = re.compile(r'repoURL|chartRef|(?<!re)sourceRef(?!"?:[\s{]*"?(storeRef|generatorRef))')
"""An ExternalSecret has a ``sourceRef`` too, and other objects have a ``resourceRef``."""
_OWNER_KINDS = ("Application", "HelmRelease", "Kustomization")
_SOURCE_KEY = re.compile(rf'({DECLARES_OWNERS.pattern})\\?"?:')
_PATH = re.compile(r"""\bpath\\?"?: *\\?["']?((?:\{\{-? *)?[^\s"',\\}]*)""")
_GIT_GENERATOR = re.compile(r'\b(directories|files)\\?"?:[\s\[{"\\-]*path')
_GENERATED_PATH = re.compile(r"\{\{-? *\.?path\b")
_REPLACED_PATH = re.compile(r"\bspec\.(sources?\.(\S{1,200}\.)?)?path\b")
_PATCH_FIELDS = ("patches", "patchesstrategicmerge", "patchesjson6902", "transformers", "helmcharts", "replacements")
_NAMING_FIELDS = ("targetNamespace", "dependsOn", "healthChecks", "commonMetadata", "decryption", "releaseName")


class Declarations(NamedTuple):
    """The plain owners of a file, and the rest of its text that may end up in an owner."""

    owners: list[JSONObject]
    rest: bytes


def declarations(name: str, data: bytes) -> Declarations:
    if name.endswith(".md"):
        return Declarations([], b"")
    try:
        documents = [(text, value) for text, value, _ in files.split_documents(data, name) if value is not None]
    except RenderError, UnavailableError:
        return Declarations([], data)
    owners = []
    rest = []
    for text, value in documents:
        if not isinstance(value, dict) or "{{" in "".join(_PATH.findall(text)):
            rest.append(text.encode())
        elif posixpath.basename(name) in FILE_NAMES:
            rest.append(orjson.dumps([value[field] for field in value if str(field).lower() in _PATCH_FIELDS]))
        elif value.get("kind") in _OWNER_KINDS and DECLARES_OWNERS.search(text):
            owners.append(_without_names(value))
        elif not _is_other_object(value) or DECLARES_OWNERS.search(text):
            rest.append(text.encode())
    return Declarations(owners, b"\n".join(rest))


def hinted_paths(text: str) -> list[str]:
    """Return the values of ``path`` in a text that has an owner's source. An empty one stands for any path."""
    if "fieldPaths" in text and _REPLACED_PATH.search(text):  # kustomize copies it from any object
        return [""]
    if not _SOURCE_KEY.search(text):
        return []
    paths = _PATH.findall(text)
    if "sourceRef" not in text:  # Argo CD refuses an absolute path, so it is that of a probe or a route
        paths = [path for path in paths if not path.startswith("/")]
    if _GIT_GENERATOR.search(text):
        paths = [path for path in paths if not _GENERATED_PATH.match(path)]
    return paths or [""]


def _without_names(owner: JSONObject) -> JSONObject:
    """Drop the settings that name objects, and so never a path."""
    spec = owner["spec"] if isinstance(owner.get("spec"), dict) else {}
    return owner | {"spec": {field: value for field, value in spec.items() if field not in _NAMING_FIELDS}}


def _is_other_object(document: JSONObject) -> bool:
    """Whether a document is an object, and neither a patch of an owner nor the settings of a kustomize plug-in."""
    is_object = {"apiVersion", "kind", "metadata"} <= document.keys()
    return (
        is_object and document["apiVersion"] != "builtin" and document["kind"] not in (*_OWNER_KINDS, "ApplicationSet")
    )
