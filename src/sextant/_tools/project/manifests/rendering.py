"""Finding and rendering a project's manifests: a Helm chart, a kustomization, or plain files."""

import asyncio
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import find_program, run_program
from sextant._shared.kube.client.apply.manifests import SUFFIXES, Manifest, parse_manifests
from sextant._shared.kube.kinds.helm_hooks import hook_events
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.chart_objects import ChartManifest, is_deployment_hook
from sextant._tools.project.manifests.private_copies import copy_chart, copy_kustomization
from sextant._tools.project.manifests.workloads import describe
from sextant._tools.project.sources.boundary import UNBOUNDED, Boundary
from sextant._tools.project.sources.named_paths import KUSTOMIZATIONS, check_chart, check_kustomization
from sextant._tools.project.sources.python_metadata import text_to_search
from sextant._tools.project.sources.watching import Snapshot, snapshot_of_files, take_snapshot

_FOLDERS = ("k8s", "kubernetes", "kube", "manifests", "deploy", "deployment", "helm", "chart", "charts", "kustomize")
_OVERLAYS = ("local", "dev", "development")
_API_VERSION = re.compile(rb"""^[ \t]{0,4}"?apiVersion"?\s*:\s*["']?([^\s"',]+)""", re.MULTILINE)
_FLOW_START = re.compile(rb"\s*(?:---\s+)?\{")
_FLOW_TOKEN = re.compile(rb"""(?:"apiVersion"|apiVersion)\s*:\s*["']?([^\s"',}]+)["']?|"(?:[^"\\]|\\.)*+"|[][{}]""")
_KUBECONFIG_KIND = re.compile(rb"""kind["']?\s*:\s*["']?Config\b""")  # kind: Config
# Files of other tools that have the shape of a manifest.
_OTHER_TOOLS = (
    b"skaffold/",
    b"kind.x-k8s.io/",
    b"k3d.io/",
    b"backstage.io/",
    b"ctlptl.dev/",
    b"kustomize.config.k8s.io/",
)


def find_manifests(folders: Sequence[Path]) -> list[Path]:
    """Return the charts, kustomizations and manifest files in these folders and their usual subfolders."""
    found: list[Path] = []
    for folder in folders:
        if _is_rendered(folder):
            found.append(folder)
            continue
        found += [file for file in sorted(folder.iterdir()) if _is_manifest(file)]
        for name in _FOLDERS:
            found += _below(folder / name)
    return list(dict.fromkeys(found))


def _below(folder: Path) -> Iterator[Path]:
    if not presence.is_dir(folder):
        return
    overlays = (parent / name for parent in (folder / "overlays", folder) for name in _OVERLAYS)
    if chosen := next(filter(_is_rendered, (*overlays, folder, folder / "base")), None):
        yield chosen
        return
    for path in sorted(folder.iterdir()):
        if _is_manifest(path):
            yield path
        elif not path.name.startswith(".") and not path.is_symlink():
            yield from _below(path)


def _is_rendered(folder: Path) -> bool:
    return any(presence.is_file(folder / name) for name in ("Chart.yaml", *KUSTOMIZATIONS))


def _is_manifest(file: Path) -> bool:
    if file.suffix not in SUFFIXES or file.name.startswith(".") or not presence.is_file(file):
        return False
    text = yamlio.decode(file.read_bytes(), "replace").encode()
    version = _API_VERSION.search(text) or _flow_api_version(text)
    if not version or b"kind" not in text:
        return False
    if not version[1].startswith(_OTHER_TOOLS) and not _KUBECONFIG_KIND.search(text):
        return True
    try:  # either may be the content of a ConfigMap
        first = next(filter(None, yamlio.load_all(text)), None)
    except yamlio.YAMLError:  # reading it reports the error
        return not version[1].startswith(_OTHER_TOOLS) and b"\nkind: Config\n" not in text
    if not isinstance(first, dict) or (first.get("apiVersion"), first.get("kind")) == ("v1", "Config"):
        return False
    return not str(first.get("apiVersion")).encode().startswith(_OTHER_TOOLS)


def _flow_api_version(text: bytes) -> re.Match[bytes] | None:
    """Find the top-level ``apiVersion`` of JSON or of a YAML flow mapping, however its lines are broken.

    The file is not parsed, so that a broken manifest is reported later rather than passed over.
    """
    if not _FLOW_START.match(text) or b"apiVersion" not in text:
        return None
    depth = 0
    for token in _FLOW_TOKEN.finditer(text):
        if token[1] and depth == 1:
            return token
        depth += (token[0] in (b"{", b"[")) - (token[0] in (b"}", b"]"))
    return None


def input_files(place: Path, root: Path) -> Snapshot:
    """Return a snapshot of the files that rendering the manifest, chart or kustomization at ``place`` may read.

    For a Kustomize overlay this is its whole top-level manifest folder below the project ``root``, since its bases are
    beside it.
    """
    if presence.is_file(place):
        return snapshot_of_files([place])
    if place == root or presence.exists(place / "Dockerfile"):  # the sources are here too
        return _without_sources(place, take_snapshot(place))
    return take_snapshot(
        next((folder for folder in place.parents if folder.name in _FOLDERS and root in folder.parents), place)
    )


def _without_sources(place: Path, files: Snapshot) -> Snapshot:
    """Keep YAML, a chart's templates, and the files that a kustomization or a template names, such as a ConfigMap's."""
    naming = {path for path in files if path.name in KUSTOMIZATIONS}
    if place / "Chart.yaml" in files:
        naming |= {path for path in files if path.is_relative_to(place / "templates")}
    texts = (text_to_search(path) for path in naming if not path.is_symlink())
    named = {word for text in texts for word in re.findall(r"[\w.@+-]+", text)}
    return {
        path: state
        for path, state in files.items()
        if path.suffix in (".yaml", ".yml", ".tpl") or path in naming or path.name in named
    }


def find_missing_input(place: Path, boundary: Boundary) -> str:
    """Name what a chart or kustomization needs and a checkout seldom has, so that rendering is sure to fail."""
    if presence.is_file(place / "Chart.yaml"):
        files = (place / "Chart.yaml", place / "requirements.yaml")
        names = {str(one.get("name")) for file in files for one in _entries(file, "dependencies", boundary)}
        is_short = len(list(place.glob("charts/[!._]*"))) < len(names)  # a subchart's folder may have any name
        return "the charts that 'helm dependency build' fetches" if is_short else ""
    folders = check_kustomization(place, boundary) if _is_rendered(place) else []
    for file in (folder / name for folder in folders for name in KUSTOMIZATIONS):
        if _entries(file, "helmCharts", boundary):
            return "the charts of its helmCharts"
        generators = (one for key in ("secretGenerator", "configMapGenerator") for one in _entries(file, key, boundary))
        lists = (one[key] for one in generators for key in ("envs", "files") if isinstance(one.get(key), list))
        for name in (str(entry).rpartition("=")[2] for entries in lists for entry in entries):
            if "://" not in name and not presence.exists(file.parent / name):
                return f"the file {name}"
    return ""


def is_only_downloads(place: Path, boundary: Boundary) -> bool:
    """Whether ``place`` is a kustomization that installs files from URLs as they are."""
    files = [boundary.check(place / name, "the file") for name in KUSTOMIZATIONS if presence.is_file(place / name)]
    document = next((one for file in files for one in yamlio.load_all(boundary.read(file))), None)
    if not isinstance(document, dict) or document.keys() - {"apiVersion", "kind", "metadata", "namespace", "resources"}:
        return False
    resources = document.get("resources")
    return isinstance(resources, list) and bool(resources) and all("://" in str(one) for one in resources)


def _entries(file: Path, key: str, boundary: Boundary) -> list[JSONObject]:
    """Return the mappings in a top-level list of a YAML file, which may be absent."""
    if not presence.is_file(boundary.check(file, "the file")):
        return []
    try:
        documents = yamlio.load_all(boundary.read(file))
    except yamlio.YAMLError as error:
        raise DevError(f"error parsing {file}: {error}") from error
    lists = (one[key] for one in documents if isinstance(one, dict) and isinstance(one.get(key), list))
    return [entry for entries in lists for entry in entries if isinstance(entry, dict)]


async def render_manifests(
    places: Sequence[Path], release: str, namespace: str, boundary: Boundary = UNBOUNDED
) -> list[Manifest]:
    """Return the objects of files, folders, kustomizations and charts.

    A chart is rendered as the Helm release ``release``. All that is read must lie within ``boundary``.
    """
    manifests: list[Manifest] = []
    for place in places:
        boundary.check(place, "the manifest")
        if _is_rendered(place):
            manifests += await _render_folder(place, release, namespace, boundary)
        elif presence.is_dir(place):
            manifests += await render_manifests(list(_below(place)), release, namespace, boundary)
        else:
            is_own = boundary is not UNBOUNDED and place.absolute().is_relative_to(boundary.root)  # -f may name a pipe
            manifests += parse_manifests(str(place), boundary.read(place) if is_own else place.read_bytes())
    return manifests


async def _render_folder(place: Path, release: str, namespace: str, boundary: Boundary) -> list[Manifest]:
    with work_directory() as name:
        work = await asyncio.to_thread(Path(name).resolve)
        try:
            if presence.is_file(place / "Chart.yaml"):
                check_chart(place, boundary)
                copy = place if boundary is UNBOUNDED else await asyncio.to_thread(copy_chart, place, boundary, work)
                return await _render_chart(place, copy, release, namespace)
            copy = (
                place if boundary is UNBOUNDED else await asyncio.to_thread(copy_kustomization, place, boundary, work)
            )
            command = ["kustomize", "build"] if find_program("kustomize") else ["kubectl", "kustomize"]
            return await _render(place, [*command, str(copy)])
        except DevError as error:  # name the user's files
            error.args = (str(error).replace(f"{work}/", "/"),)
            raise


async def _render_chart(chart: Path, copy: Path, release: str, namespace: str) -> list[Manifest]:
    values = [f"--values={file}" for name in _OVERLAYS if presence.is_file(file := copy / f"values-{name}.yaml")][:1]
    options = [f"--namespace={namespace}", "--include-crds", "--skip-tests", *values]
    command = ["helm", "template", release, str(copy), *options]
    manifests = await _render(chart, command)
    _refuse_delete_hooks(chart, manifests)
    again = await _render(chart, command)
    if [one.obj["kind"] for one in manifests] != [one.obj["kind"] for one in again]:  # they cannot be compared
        again = manifests
    pairs = zip(manifests, again, strict=True)
    return [ChartManifest(one.source, one.obj, other.obj) for one, other in pairs if _is_deployed(one.obj)]


def _is_deployed(obj: JSONObject) -> bool:
    """Whether ``helm install`` or ``helm upgrade`` would apply the object."""
    return not hook_events(obj) or is_deployment_hook(obj)


def _refuse_delete_hooks(chart: Path, manifests: Sequence[Manifest]) -> None:
    """Raise if a chart would run something when it is uninstalled, such as a last backup."""
    tasks = (one.obj for one in manifests if one.obj["kind"] in ("Job", "Pod"))
    if names := [describe(obj) for obj in tasks if {"pre-delete", "post-delete"}.intersection(hook_events(obj))]:
        raise DevError(
            f"the chart {chart} has the delete hook {', '.join(names)}, which 'dev --delete' would not run: turn it "
            "off in the chart's values-local.yaml, or install the chart with helm"
        )


async def _render(place: Path, command: list[str]) -> list[Manifest]:
    if not (program := find_program(command[0])):
        raise DevError(f"{place} is rendered by {command[0]}, which is not installed: install it, or use --filename")
    outcome = await run_program(program, *command[1:])
    if outcome.code:
        raise DevError(f"{' '.join(command[:2])} failed for {place}:\n{outcome.err.decode(errors='replace').strip()}")
    return list(parse_manifests(str(place), outcome.out))
