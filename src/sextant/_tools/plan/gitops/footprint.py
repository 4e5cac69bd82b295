"""The files of a commit on which a unit may depend, found without rendering it.

A rendered unit's key is a digest of exactly what it has read. One that needs a plug-in, or a chart that cannot be
fetched, stops before it has read everything. Its footprint errs on the side of too many files:

- all files below the paths that its owner names;
- all that those files name with ``..``, which is how kustomize, Helm and Jsonnet leave a folder;
- the same for the owners in these files, and every path of the repository in a text that may end up in such an owner.
"""

import hashlib
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from sextant._shared.foundation.formats.encodings import searchable_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.hidden_owners import DECLARES_OWNERS, declarations, hinted_paths
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.gitops.secrets import texts_of
from sextant._tools.plan.gitops.staging import FILE_NAMES
from sextant._tools.plan.tools import UnavailableError

_WORD = re.compile(r"[\w./@+-]+")
_VARIABLE_PART = re.compile(r"[^/]*[*?\[{$].*")
_REFERENCED_SOURCE = re.compile(r"\$(?!ARGOCD_)[\w-]+/")
_PATH_OF_THE_TOP = re.compile(r"""path"?: *["']?(\./?["'\s,}]|\*)""")
_TEMPLATED_PATH = re.compile(r"""path"?: *["']?(\./)?(\{\{|\$\{)""")
_SHELL_WORD = rb"""(?:'[^'\n]*'|"[^"\n]*"|[\w.,:/#=-])+"""
_ACCEPTANCE = re.compile(rb"""(?<![\s\\])[\s\\]+--accept[ =](?=["']?[0-9a-f]{12}=)""" + _SHELL_WORD)


def without_acceptances(data: bytes) -> bytes:
    """Drop the flags ``--accept`` from a workflow or script, or else to accept a gap would change its ID."""
    return _ACCEPTANCE.sub(b"", data) if b"--accept" in data else data


@dataclass(frozen=True, slots=True)
class Footprint:
    """The digests of files, by their paths. ``words`` are those of the files and of the owner."""

    files: Mapping[str, str] = field(default_factory=dict)
    words: frozenset[str] = frozenset()
    has_owners: bool = False
    """Whether the unit may deploy Applications, Kustomizations or HelmReleases."""
    is_complete: bool = True
    """False if a folder could not be listed, such as a submodule that is not checked out."""
    own_files: frozenset[str] = frozenset()
    """Those of the files that it reaches without the owners that it may deploy."""
    owners: Sequence[JSONObject] = field(default=(), compare=False)
    """The owners that the files declare as plain manifests."""
    hinted_folders: frozenset[str] = frozenset()
    """The folders of the owners that only a template or values declare. "." may be any folder."""

    def differences(self, other: Footprint) -> list[str]:
        """Return the paths of the files that only one has, or that differ."""
        return sorted({name for name, _ in self.files.items() ^ other.files.items()})


@dataclass(frozen=True, slots=True)
class _Text:
    """What matters of a file, or of an owner's settings."""

    digest: str
    words: frozenset[str]
    has_owners: bool
    names_top: bool
    has_templated_path: bool
    hinted_folders: frozenset[str]

    @classmethod
    def of(cls, data: bytes) -> _Text:
        text = searchable_text(data).replace("\\n", "\n")  # YAML in JSON
        words = frozenset(_WORD.findall(_REFERENCED_SOURCE.sub("", text)))
        return cls(
            hashlib.sha256(data).hexdigest(),
            words,
            has_owners=bool(DECLARES_OWNERS.search(text)),
            names_top=bool(_PATH_OF_THE_TOP.search(text)),
            has_templated_path=bool(_TEMPLATED_PATH.search(text)),
            hinted_folders=frozenset(map(_literal_part, hinted_paths(text))),
        )


@dataclass(slots=True)
class _Hidden:
    """The owners that a part may deploy, at any depth, and the paths that it and they may read."""

    paths: set[str] = field(default_factory=set)
    owners: list[JSONObject] = field(default_factory=list)
    hinted_folders: set[str] = field(default_factory=set)


class _Listing(NamedTuple):
    texts: dict[str, _Text]
    """By the files' paths."""
    is_complete: bool


class Footprints:
    """Finds footprints in one tree, and reads each file once."""

    def __init__(self, tree: Path) -> None:
        self._tree = tree
        self._text = cache(self._read)
        self._files_at = cache(self._listing)
        self._declared = cache(self._declarations)

    def of(self, owner: JSONObject, inputs: Iterable[JSONObject], *, reads_commit: bool) -> Footprint:
        """Return the footprint of an owner: the files that rendering it may read.

        ``inputs`` are the objects that the owner refers to. A source that is not the commit may be made from it.
        """
        settings, paths = _start(owner, list(inputs), reads_commit=reads_commit)
        texts, is_complete = self._reachable(paths)
        own_files = frozenset(texts)
        has_owners = any(text.has_owners for text in (settings, *texts.values()))
        hidden = _Hidden()
        if has_owners:
            hidden = self._hidden(settings, paths)
            texts, is_complete = self._reachable(hidden.paths)
        words = settings.words.union(*(text.words for text in texts.values()))
        digests = {name: text.digest for name, text in texts.items()}
        hinted = frozenset(hidden.hinted_folders)
        return Footprint(digests, words, has_owners or not is_complete, is_complete, own_files, hidden.owners, hinted)

    def has_files(self, path: str) -> bool:
        return bool(self._files_at(path).texts)

    def _hidden(self, settings: _Text, paths: set[str]) -> _Hidden:
        found = _Hidden()
        seen: set[str] = set()
        pending = [(settings, paths)]
        while pending:
            settings, paths = pending.pop()
            found.paths |= paths
            texts = self._reachable(paths).texts
            if not any(text.has_owners for text in (settings, *texts.values())):
                continue
            hints = [settings]
            for name in sorted(texts.keys() - seen):
                seen.add(name)
                owners, rest = self._declared(name)
                hints.append(rest)
                found.owners += owners
                pending += (_start(owner, [], reads_commit=True) for owner in owners)
            found.hinted_folders.update(*(text.hinted_folders for text in hints))
            if mentioned := set(self._mentioned_paths(hints)) - found.paths:
                pending.append((_Text.of(b""), mentioned))
        return found

    def _declarations(self, name: str) -> tuple[list[JSONObject], _Text]:
        owners, rest = declarations(name, self._data(name))
        return owners, _Text.of(rest)

    def _reachable(self, paths: Iterable[str]) -> _Listing:
        texts: dict[str, _Text] = {}
        is_complete = True
        pending = list(paths)
        while pending:
            found = self._files_at(posixpath.normpath(pending.pop()))
            is_complete &= found.is_complete
            for name, text in found.texts.items():
                if name not in texts:
                    texts[name] = text
                    pending += _ways_out(name, text)
        return _Listing(texts, is_complete)

    def _listing(self, path: str) -> _Listing:
        """Return the files at a path with their texts.

        If that fails, a link may be the cause, so try again without links.
        """
        for with_links in (True, False):
            with suppress(RenderError, UnavailableError, OSError):
                names = self._list(path, with_links=with_links)
                return _Listing({name: self._text(name) for name in names}, is_complete=with_links)
        return _Listing({}, is_complete=False)

    def _mentioned_paths(self, texts: list[_Text]) -> list[str]:
        """Return the paths that nested owners may name. A template has cut a word like ``apps/team-`` short."""
        words = {posixpath.normpath(word.lstrip("/")) for text in texts for word in text.words}
        top = {path.name for path in self._tree.iterdir()}
        found = []
        for word in words:
            path = posixpath.dirname(word) if word.endswith(("-", "_")) else word
            if path.partition("/")[0] in top:
                found.append(path)
        is_open = not found and any(text.has_templated_path for text in texts)
        return ["."] if is_open or any(text.names_top for text in texts) else found

    def _list(self, name: str, *, with_links: bool) -> list[str]:
        """Return the files at or below a path, with the ``.sourceignore`` files that apply to them."""
        if name.startswith(("..", "/")) or ".git" in name.split("/"):
            return []
        path = files.inside(self._tree, self._tree, name)
        if not path.exists():
            return []
        found = files.walk(self._tree, path, follow_links=with_links) if path.is_dir() else [path]
        found = [file for file in found if with_links or not file.is_symlink()]
        rules = [folder / ".sourceignore" for folder in path.parents if folder.is_relative_to(self._tree)]
        return [files.shown(self._tree, file) for file in (*found, *filter(Path.is_file, rules))]

    def _read(self, name: str) -> _Text:
        return _Text.of(self._data(name))

    def _data(self, name: str) -> bytes:
        try:
            return without_acceptances(files.read(self._tree, self._tree / name))
        except RenderError:  # a link to nothing
            return b""


def _start(owner: JSONObject, inputs: list[JSONObject], *, reads_commit: bool) -> tuple[_Text, set[str]]:
    """Return an owner's settings, and the paths that it names."""
    settings = _Text.of(orjson.dumps([_settings(owner), list(map(texts_of, inputs))]))
    paths = {_literal_part(name) for name in _named_paths(owner, inputs)}
    if not reads_commit:
        paths.discard(".")
    return settings, paths | {f"{path}/{word}" for path in paths for word in settings.words if "../" in word}


def _ways_out(name: str, text: _Text) -> Iterator[str]:
    """Yield the paths with ``..`` in a file. Outside a kustomization, mere dots are prose or a shell's ``cd ..``."""
    folder, file = posixpath.split(name)
    if file.endswith(".md"):
        return
    for word in text.words:
        if ".." in word.split("/") and (file in FILE_NAMES or word.strip("./")):
            yield posixpath.join(folder, word.lstrip("/"))  # a chart's dependency is file://../common


def _literal_part(name: str) -> str:
    """Return the folder above the first wildcard or variable of a path, or else the path."""
    return posixpath.normpath(_VARIABLE_PART.sub("", name).lstrip("/"))


def _settings(owner: JSONObject) -> Any:
    """Return the parts of a spec that end up in what the owner deploys."""
    spec = _mapping(owner.get("spec"))
    if owner["kind"] == "Application":
        return [{key: value for key, value in one.items() if key not in {"repoURL", "path"}} for one in _sources(spec)]
    return {key: value for key, value in spec.items() if key not in {"sourceRef", "chartRef", "chart", "path"}}


def _named_paths(owner: JSONObject, inputs: list[JSONObject]) -> Iterator[str]:
    """Yield the paths that an owner names, from the top of its source. The spec need not be valid."""
    spec = _mapping(owner.get("spec"))
    is_rearranged = any(obj["kind"] == "ExternalArtifact" or _mapping(obj.get("spec")).get("include") for obj in inputs)
    if is_rearranged:
        yield "."
    elif owner["kind"] == "Folder":
        yield owner["metadata"]["name"]
    elif owner["kind"] == "Kustomization":
        yield str(spec.get("path") or ".")
    elif owner["kind"] == "HelmRelease":
        for chart in map(_mapping, (_mapping(spec.get("chart")).get("spec"), *(obj.get("spec") for obj in inputs))):
            yield from map(str, filter(None, (chart.get("chart"), *_items(chart.get("valuesFiles")))))
    elif owner["kind"] == "Application":
        for source in _sources(spec):
            yield from _paths_of_source(source)


def source_folders(owner: JSONObject) -> Iterator[tuple[JSONObject, str]]:
    """Yield the folders that an owner renders, each after its source: Flux's reference, or Argo CD's entry."""
    spec = _mapping(owner.get("spec"))
    if owner["kind"] == "Kustomization":
        yield _mapping(spec.get("sourceRef")), _literal_part(str(spec.get("path") or "."))
    elif owner["kind"] == "HelmRelease":
        chart = _mapping(_mapping(spec.get("chart")).get("spec"))
        source = _mapping(chart.get("sourceRef"))
        if source.get("kind") in ("GitRepository", "Bucket"):
            yield source, _literal_part(str(chart.get("chart") or "."))
    elif owner["kind"] == "Application":
        used = {"sources": spec["sources"]} if spec.get("sources") else spec  # which overrides ``source``
        for source in filter(_has_folder, _sources(used)):
            yield source, _literal_part(str(source.get("path") or "."))


def uses_plugin(owner: JSONObject) -> bool:
    return any(source.get("plugin") is not None for source in _sources(_mapping(owner.get("spec"))))


def _has_folder(source: JSONObject) -> bool:
    return not source.get("chart") and bool(source.get("path") or not source.get("ref"))


def _paths_of_source(source: JSONObject) -> Iterator[str]:
    folder = str(source.get("path") or "")
    has_folder = _has_folder(source)
    if has_folder:
        yield folder
    helm = _mapping(source.get("helm"))
    parameters = [_mapping(one).get("path") for one in _items(helm.get("fileParameters"))]
    for name in map(str, (*_items(helm.get("valueFiles")), *parameters)):
        if referenced := _REFERENCED_SOURCE.match(name):
            yield name[referenced.end() :]
        elif has_folder:
            yield posixpath.join(folder, name)
    yield from map(str, _items(_mapping(_mapping(source.get("directory")).get("jsonnet")).get("libs")))


def _sources(spec: JSONObject) -> list[JSONObject]:
    dry_source = _mapping(spec.get("sourceHydrator")).get("drySource")
    return [one for one in (spec.get("source"), dry_source, *_items(spec.get("sources"))) if isinstance(one, dict)]


def _mapping(value: object) -> JSONObject:
    return value if isinstance(value, dict) else {}


def _items(value: object) -> list[Any]:
    return value if isinstance(value, list) else []
