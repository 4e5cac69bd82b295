"""The compiled modules: all are there, and none has what the compiler refuses or, worse, takes and gets wrong."""

import ast
import runpy
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from hatchling.metadata.core import ProjectMetadata
from hatchling.plugin.manager import PluginManager

ROOT = Path(__file__).resolve().parents[2]
HOOKS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]["wheel"]["hooks"]
MODULES = HOOKS["custom"]["modules"]
NOT_AS_DECLARED = {"remove_reader", "remove_writer"}

Function = ast.FunctionDef | ast.AsyncFunctionDef


def own_nodes(nodes: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yield what is below ``nodes`` without going into the functions defined there."""
    for node in nodes:
        yield node
        if not isinstance(node, Function | ast.Lambda):
            yield from own_nodes(ast.iter_child_nodes(node))


def waits(nodes: Iterable[ast.AST]) -> bool:
    return any(isinstance(node, ast.Await | ast.AsyncFor | ast.Yield | ast.YieldFrom) for node in own_nodes(nodes))


def is_own(node: ast.AST | None) -> bool:
    return isinstance(node, ast.Attribute) and ast.unparse(node.value) == "self"


def forgotten_changes(function: Function) -> Iterator[str]:
    """Yield each attribute that is set to None and asked for None afterwards: the answer is taken as known.

    What was called in between may have set it. Whoever asks in a method of its own gets the true answer.
    """
    emptied: set[str] = set()
    found = (node for node in own_nodes(function.body) if isinstance(node, ast.Assign | ast.AnnAssign | ast.Compare))
    for node in sorted(found, key=lambda node: (node.lineno, node.col_offset)):
        if isinstance(node, ast.Compare):
            if ast.unparse(node.left) in emptied and isinstance(node.ops[0], ast.Is | ast.IsNot):
                yield ast.unparse(node.left)
            continue
        for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
            is_none = isinstance(node.value, ast.Constant) and node.value.value is None
            if is_own(target):
                (emptied.add if is_none else emptied.discard)(ast.unparse(target))


def mistakes(function: Function) -> Iterator[str]:
    for name in forgotten_changes(function):
        yield f"`{name}` is taken to be None still, though a call may have changed it"
    caught: dict[str, str] = {}
    for node in own_nodes(function.body):
        if isinstance(node, ast.Yield) and isinstance(function, ast.AsyncFunctionDef):
            yield "an asynchronous generator cannot be compiled"
        if isinstance(node, ast.AsyncFunctionDef):
            yield f"{node.name}: a coroutine within a function fails when it is closed after its end"
        if isinstance(node, ast.AsyncWith) or (isinstance(node, ast.Try) and waits(node.finalbody)):
            yield "whoever waits in `finally` or leaving `async with` leaves its exception to others"
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in NOT_AS_DECLARED:
            yield f"uvloop's {node.func.attr} does not return the declared type, which compiled code checks"
        if isinstance(node, ast.ExceptHandler):
            if waits(node.body):
                yield "whoever waits in `except` shows its exception to others"
            kind = ast.unparse(node.type) if node.type else ""
            if node.name and caught.setdefault(node.name, kind) != kind:
                yield (
                    f"`{node.name}` has the type of the first exception that is caught by this name: "
                    f"{caught[node.name]}"
                )


@pytest.mark.parametrize("module", MODULES)
def test_a_compiled_module_has_nothing_that_is_compiled_wrong(module: str) -> None:
    path = ROOT / "src" / f"{module.replace('.', '/')}.py"
    found = [
        f"{path.name}:{function.lineno} {function.name}: {mistake}"
        for function in ast.walk(ast.parse(path.read_text()))
        if isinstance(function, Function)
        for mistake in mistakes(function)
    ]
    assert found == []


def test_an_isolated_build_has_every_stub_that_the_checkout_has(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SEXTANT_NATIVE", "1")
    metadata = ProjectMetadata(str(ROOT), PluginManager())
    hook = runpy.run_path(str(ROOT / "hatch_build.py"))["NativeBuildHook"](str(ROOT), {}, None, metadata, "", "wheel")
    stubs = {text for text in metadata.core.optional_dependencies["dev"] if text.startswith("types-")}
    assert stubs
    assert stubs - {text.lower() for text in hook.dependencies()} == set()


@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_other_systems_compile_only_on_request(system: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SEXTANT_NATIVE", raising=False)
    monkeypatch.setenv("SEXTANT_WEB_LIBRARIES", "0")
    metadata = ProjectMetadata(str(ROOT), PluginManager())
    hook = runpy.run_path(str(ROOT / "hatch_build.py"))["NativeBuildHook"](str(ROOT), {}, None, metadata, "", "wheel")
    hook.dependencies.__globals__.update(sys=SimpleNamespace(platform=system), _missing_tool=lambda: "")
    assert hook.dependencies() == []
    build_data = {"pure_python": True}
    hook.initialize("standard", build_data)
    assert build_data == {"pure_python": True}

    monkeypatch.setenv("SEXTANT_NATIVE", "1")
    assert any(text.startswith("mypy>") for text in hook.dependencies())


def test_an_older_python_is_refused_before_anything_is_built() -> None:
    metadata = ProjectMetadata(str(ROOT), PluginManager())
    hook = runpy.run_path(str(ROOT / "hatch_build.py"))["NativeBuildHook"](str(ROOT), {}, None, metadata, "", "wheel")
    hook.dependencies.__globals__["sysconfig"] = SimpleNamespace(get_python_version=lambda: "3.13")
    with pytest.raises(SystemExit, match=r"needs Python >=3\.14, and this is 3\.13"):
        hook.dependencies()


def test_the_description_for_an_index_has_no_relative_links() -> None:
    description = ProjectMetadata(str(ROOT), PluginManager()).core.readme
    assert "`sextant console` leads" in description
    assert "](" not in description.replace("](https:", "")


def test_the_list_is_in_order() -> None:
    assert sorted(set(MODULES)) == MODULES


@pytest.mark.ci
def test_every_module_can_be_imported() -> None:
    """Compiled, this fails for a class whose base is compiled while it is not."""
    code = """
import importlib, pkgutil, sextant
# Linux does not install psutil
need_psutil = {"sextant._tools.explore.cpu_time", "sextant._tools.testkit.envtest.stand_in"}
for found in pkgutil.walk_packages(sextant.__path__, "sextant."):
    if not found.name.endswith("__main__") and found.name not in need_psutil:
        importlib.import_module(found.name)
"""
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False, timeout=60)
    assert (result.returncode, result.stderr) == (0, "")


def test_a_build_fails_without_the_web_libraries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SEXTANT_WEB_LIBRARIES", raising=False)
    fetcher = tmp_path / "scripts/package/fetch_web_libraries.py"
    fetcher.parent.mkdir(parents=True)
    fetcher.write_text("FetchError = OSError\ndef fetch():\n    raise FetchError('the registry is down')\n")
    metadata = ProjectMetadata(str(ROOT), PluginManager())
    hook = runpy.run_path(str(ROOT / "hatch_build.py"))["NativeBuildHook"](
        str(tmp_path), {}, None, metadata, "", "sdist"
    )
    with pytest.raises(SystemExit, match="the registry is down: name a mirror in npm_config_registry"):
        hook.initialize("standard", {})
