"""The manifests of a source that is a plain directory."""

from pathlib import Path

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.argo.globs import matches
from sextant._tools.plan.gitops.argo.specs import Directory
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError

_SUFFIXES = (".yaml", ".yml", ".json", ".jsonnet")
_SKIP_MARKER = b"+argocd:skip-file-rendering"
_SIGNS_OF_A_MANIFEST = ("apiVersion:", "kind:", "metadata:")


def selected_files(tree: Path, folder: Path, options: Directory) -> dict[str, bytes]:
    """Return the contents of the files that Argo CD reads, by their paths in the tree."""
    allowance = files.Allowance(files.shown(tree, folder))
    contents = {}
    for path in files.walk(tree, folder) if options.recurse else sorted(folder.iterdir()):
        name = files.shown(folder, path)
        if not _is_selected(name, options) or not files.inside(tree, folder, name).is_file():
            continue
        data = files.read(tree, path)
        allowance.take(len(data))
        if _SKIP_MARKER in data:
            continue
        if name.endswith(".jsonnet"):
            raise UnavailableError(f"{files.shown(tree, path)} is Jsonnet, which is not evaluated")
        contents[files.shown(tree, path)] = data
    return contents


def _is_selected(name: str, options: Directory) -> bool:
    has_suffix = options.disable_extension_filter or name.endswith(_SUFFIXES)
    return has_suffix and matches(options.include or "*", name) and not matches(options.exclude, name)


def objects_of(name: str, data: bytes) -> list[JSONObject]:
    """Parse a file. Argo CD passes over one that does not look like a manifest, such as a chart's values."""
    if name.endswith(".json"):
        value = files.mapping(data, name)
        return files.objects_in(value, name) if "kind" in value else []
    try:
        return files.documents(data, name)
    except RenderError:
        text = yamlio.decode(data, "replace")
        if all(sign in text for sign in _SIGNS_OF_A_MANIFEST):
            raise
        return []
