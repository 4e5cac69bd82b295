"""The list, Git and matrix generators of an ApplicationSet. Each set of parameters makes one Application.

Parameters are nested JSON for Go templates, and otherwise strings under dotted names.
"""

import posixpath
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.patch import merge
from sextant._shared.promlib.templates.printf import text_of
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.argo.functions import normalize
from sextant._tools.plan.gitops.argo.globs import Dialect, matches
from sextant._tools.plan.gitops.argo.specs import (
    Generator,
    GitGenerator,
    ListGenerator,
    MatrixGenerator,
    PathRule,
    Requirement,
    Selector,
    parse,
)
from sextant._tools.plan.gitops.argo.templates import Templates
from sextant._tools.plan.gitops.model import RenderError, Scope
from sextant._tools.plan.tools import UnavailableError

MAX_PARAMETER_SETS = 10_000


def kind_of(generator: Generator) -> str:
    kinds = generator.keys() - {"selector"}
    if len(kinds) != 1:
        raise UnavailableError("an entry of generators does not name exactly one generator")
    return kinds.pop()


class Generators:
    """Runs the generators of one ApplicationSet."""

    def __init__(self, scope: Scope, templates: Templates) -> None:
        self._scope = scope
        self._templates = templates
        self._listings: dict[Path, list[str]] = {}

    async def parameters(self, generator: Generator) -> list[JSONObject]:
        kind = kind_of(generator)
        what = f"the {kind} generator"
        if kind == "list":
            found = self._list(parse(generator[kind], ListGenerator, what))
        elif kind == "git":
            found = await self._git(parse(generator[kind], GitGenerator, what))
        elif kind == "matrix":
            found = await self._matrix(parse(generator[kind], MatrixGenerator, what))
        else:
            raise UnavailableError(f"{what} is not run")
        _check_count(found)
        return _selected(self._templates.spend(found), generator.get("selector") or {})

    def _list(self, generator: ListGenerator) -> list[JSONObject]:
        elements = generator.elements
        if not self._templates.is_go:
            parse(elements, list[dict[str, str | dict[str, str]]], "without goTemplate, the list of elements")
            elements = list(map(_flat, elements))
        written = generator.elements_yaml.encode()
        return elements + (_mappings(written, "elementsYaml") if written else [])

    async def _git(self, generator: GitGenerator) -> list[JSONObject]:
        tree = await self._scope.tree(generator.repo_url, generator.revision)
        if tree not in self._listings:
            self._listings[tree] = [files.shown(tree, path) for path in files.walk(tree, tree)]
        names = self._listings[tree]
        if generator.directories:
            folders = sorted({folder for name in names for folder in _visible_folders(name)})
            return [self._with_path({}, generator, one) for one in _matching(folders, generator.directories, "path")]
        if not generator.files:
            raise RenderError("the git generator has neither directories nor files")
        rules = [
            PathRule(posixpath.normpath(rule.path) + below, rule.exclude)
            for rule in generator.files
            for below in ("", "/*")
        ]
        return [
            self._with_path(content, generator, posixpath.dirname(name) or ".", posixpath.basename(name))
            for name in _matching(sorted(names), rules, "pathspec")
            for content in self._templates.spend(_mappings(files.read(tree, tree / name), name))
        ]

    def _with_path(self, content: JSONObject, generator: GitGenerator, folder: str, file: str = "") -> JSONObject:
        segments = folder.split("/")
        names = {"basename": segments[-1], "basenameNormalized": normalize(segments[-1])}
        if file:
            names |= {"filename": file, "filenameNormalized": normalize(file)}
        path: JSONObject = {"path": {"path": folder, "segments": segments, **names}}
        if not self._templates.is_go:
            indexed = {f"path[{index}]": segment for index, segment in enumerate(segments)}
            path = {"path": folder, **_flat(names, "path."), **indexed}
        prefix = generator.path_param_prefix
        parameters = self._styled(content) | self._styled({prefix: path} if prefix else path)
        if generator.values:
            parameters |= self._styled({"values": self._templates.expand(generator.values, parameters)})
        return parameters

    def _styled(self, parameters: JSONObject) -> JSONObject:
        return parameters if self._templates.is_go else _flat(parameters)

    async def _matrix(self, generator: MatrixGenerator) -> list[JSONObject]:
        outer, inner = generator.generators
        found = []
        for first in await self.parameters(outer):
            for second in await self.parameters(self._interpolated(inner, first)):
                differing = [key for key in first if second.get(key, first[key]) != first[key]]
                if differing and not self._templates.is_go:
                    raise RenderError(f"the generators of a matrix give {differing[0]} different values")
                found.append(self._templates.spend(merge.apply(second, first)))
            _check_count(found)
        return found

    def _interpolated(self, generator: Generator, parameters: JSONObject) -> Generator:
        """Expand the second generator of a matrix. Its ``values`` may also need its own parameters."""
        kind = kind_of(generator)
        settings = dict(generator[kind])
        values = parse(settings.pop("values", {}), dict[str, str], "values")
        expanded: Generator = self._templates.expand({**generator, kind: settings}, parameters)
        known = {name: self._templates.expand_known(text, parameters) for name, text in values.items()}
        expanded[kind_of(expanded)]["values"] = known
        return expanded


def _check_count(found: list[JSONObject]) -> None:
    if len(found) > MAX_PARAMETER_SETS:
        raise UnavailableError(f"a generator makes more than {MAX_PARAMETER_SETS} Applications")


def _selected(found: list[JSONObject], selector: JSONObject) -> list[JSONObject]:
    """Filter by a label selector, whose values need not be valid labels here."""
    wanted = parse(selector, Selector, "the selector")
    labels = [Requirement(key, "In", [value]) for key, value in wanted.match_labels.items()]
    return [one for one in found if all(_holds(rule, _flat(one)) for rule in (*labels, *wanted.match_expressions))]


def _holds(requirement: Requirement, labels: JSONObject) -> bool:
    exists = requirement.key in labels
    is_in = labels.get(requirement.key) in requirement.values
    return {"In": is_in, "NotIn": not is_in, "Exists": exists, "DoesNotExist": not exists}[requirement.operator]


def _mappings(data: bytes, name: str) -> list[JSONObject]:
    value = files.first_document(data, name)
    return parse({"elements": value if isinstance(value, list) else [value or {}]}, ListGenerator, name).elements


def _flat(value: Any, prefix: str = "") -> JSONObject:
    flat: JSONObject = {}
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        name = f"{prefix}{key}"
        flat.update(_flat(item, f"{name}.") if isinstance(item, dict | list) else {name: text_of(item)})
    return flat


def _visible_folders(file: str) -> Iterator[str]:
    folder = ""
    for name in file.split("/")[:-1]:
        if name.startswith("."):
            return
        folder = posixpath.join(folder, name)
        yield folder


def _matching(names: Sequence[str], rules: Sequence[PathRule], dialect: Dialect) -> Iterator[str]:
    for name in names:
        matching = [rule for rule in rules if matches(rule.path, name, dialect)]
        if matching and not any(rule.exclude for rule in matching):
            yield name
