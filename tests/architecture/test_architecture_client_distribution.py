"""``sextant-client`` stays small, and needs nothing that it neither holds nor requires."""

import ast
import re
import sys
import tomllib
from pathlib import Path

import pytest

from sextant._tools.dev.scaffold import client_wheel

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src/sextant"
ALLOWED = re.compile(
    r"sextant(\.(client|extension)\b.*|\._shared(\.(foundation|wire|kube)\b.*)?|\._systems(\.kubernetes)?"
    r"|\._systems\.kubernetes\.(extension|apiserver(?!\.server$))\b.*|\._systems\.etcd(\.(engine|errors|stats))?)?"
)
"""An extension API server uses the API server's handlers, but neither the server itself nor the store."""
IMPORT_NAMES = {"google-re2": "re2", "PyYAML": "yaml"}
NOT_REQUIRED = {
    "isal": "zlib takes its place",
    "uvloop": "asyncio's loop takes its place",
    "jwt": "it signs and verifies tokens, which the client only reads",
    "opentelemetry": "it is used only if the program has installed it",
    "prometheus_client": "it is used only if the program has installed it",
}


@pytest.fixture(scope="module")
def sources():
    return {name: ast.parse(file.read_bytes()) for name, file in client_wheel.modules(PACKAGE).items()}


def test_it_holds_no_tool_and_no_other_system(sources):
    assert {"sextant.client.controller.predicates", "sextant._shared.kube.client.exec_plugin"} <= sources.keys()
    assert [name for name in sources if not ALLOWED.fullmatch(name)] == []


def test_it_requires_exactly_the_libraries_that_it_can_import(sources):
    imported = {name.partition(".")[0] for tree in sources.values() for name in client_wheel.imported_names(tree)}
    libraries = imported - sys.stdlib_module_names - {"sextant"} - NOT_REQUIRED.keys()
    required = {re.split("[<>=]", text)[0] for text in client_wheel.REQUIREMENTS if ";" not in text}
    assert libraries == {IMPORT_NAMES.get(name, name) for name in required}


def test_it_requires_the_versions_that_the_whole_package_does():
    whole = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    names = {re.split("[<>=]", text)[0] for text in client_wheel.REQUIREMENTS}
    assert set(client_wheel.REQUIREMENTS) == {text for text in whole if re.split("[<>=]", text)[0] in names}


def test_no_import_is_hidden_from_the_search_for_its_modules(sources):
    def is_hidden(node):
        match node:
            case ast.ImportFrom(level=level):
                return level > 0
            case ast.Call(ast.Name(name) | ast.Attribute(attr=name), [first, *_]):
                importers = ("DeferredModule", "import_module", "__import__", "run_module", "deferred_exports")
                return name in importers and not isinstance(first, ast.Constant)
        return False

    hiding = {name for name, tree in sources.items() if any(map(is_hidden, ast.walk(tree)))}
    # These two import the names that their callers give them.
    assert hiding == {"sextant._shared.foundation.deferred", "sextant._shared.foundation.registry"}


def test_it_holds_the_data_of_every_package_whose_files_it_reads(sources):
    read = set()
    for node in (node for tree in sources.values() for node in ast.walk(tree)):
        match node:
            case ast.Call(ast.Attribute(ast.Name("resources"), "files"), [ast.Constant(package)]):
                read.add(package)
    assert "sextant._shared.kube.kinds" in read
    assert read <= sources.keys()
    assert {
        "sextant/py.typed",
        "sextant/_shared/kube/client/types/__init__.pyi",
        "sextant/_shared/kube/kinds/assets/catalog.json",
    } <= client_wheel.contents(PACKAGE).keys()
