"""The tree stays readable: size budgets, no imports hidden inside functions, cheap imports."""

import ast
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LOAD_LAZILY = ("_tools/cli", "_tools/compose", "_cluster")
SOURCES = sorted((ROOT / "src" / "sextant").rglob("*.py"))

MAX_FUNCTION_STATEMENTS = 50
MAX_FILE_STATEMENTS = 450

Function = ast.FunctionDef | ast.AsyncFunctionDef


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """Like ``ast.walk``, without the expressions, which are most of a tree."""
    for block in ("body", "orelse", "finalbody", "handlers", "cases"):
        for inner in getattr(node, block, ()):
            yield inner
            yield from statements(inner)


def statement_count(node: ast.AST) -> int:
    """Count without imports and docstrings. Line breaks and comments are free, and ``a, b = x, y`` counts as two."""
    count = 0
    for statement in statements(node):
        match statement:
            case ast.Import() | ast.ImportFrom() | ast.Expr(value=ast.Constant()):
                pass
            case ast.Assign(targets=[ast.Tuple()], value=ast.Tuple(elts=values)):
                count += len(values)
            case ast.stmt():
                count += 1
    return count


def test_packing_lines_does_not_lower_the_count() -> None:
    packed = "a, b = 1, 2\nif a: call(a, b)"
    spread = "'docstring'\na = 1\nb = 2\n# why\nif a:\n  call(\n    a,\n    b,\n  )"
    assert statement_count(ast.parse(packed)) == statement_count(ast.parse(spread)) == 4


def shadowed_annotations(node: ast.ClassDef) -> Iterator[ast.Name]:
    """Yield the names in signatures that Python 3.14, which evaluates them late, resolves to a method of the class."""
    methods = [member for member in node.body if isinstance(member, Function)]
    method_names = {method.name for method in methods}
    for method in methods:
        parameters = (parameter for parameter in ast.walk(method.args) if isinstance(parameter, ast.arg))
        for annotation in filter(None, [method.returns, *(parameter.annotation for parameter in parameters)]):
            yield from (name for name in ast.walk(annotation) if isinstance(name, ast.Name) and name.id in method_names)


def loads_lazily(path: Path) -> bool:
    """Whether a file may import inside its functions, so that a command loads only what it needs."""
    is_listed = any(path.is_relative_to(ROOT / "src/sextant" / folder) for folder in LOAD_LAZILY)
    return is_listed and "addons" not in path.relative_to(ROOT).parts


def test_nothing_is_over_budget_hides_an_import_or_shadows_a_type() -> None:
    faults = []
    for path in SOURCES:
        module = ast.parse(path.read_text())
        if statement_count(module) > MAX_FILE_STATEMENTS:
            faults.append(f"{path} has {statement_count(module)} statements")
        for node in statements(module):
            if isinstance(node, ast.ClassDef):
                faults += [f"{path}:{name.lineno} a method shadows {name.id}" for name in shadowed_annotations(node)]
            if not isinstance(node, Function):
                continue
            if statement_count(node) > MAX_FUNCTION_STATEMENTS:
                faults.append(f"{path}:{node.lineno} {node.name} has {statement_count(node)} statements")
            faults += [
                f"{path}:{inner.lineno} imports {inner.module} inside a function"
                for inner in statements(node)
                if isinstance(inner, ast.ImportFrom) and (inner.module or "").startswith("sextant")
                if not loads_lazily(path)
            ]
    assert faults == []


def test_no_module_has_an_empty_name() -> None:
    nameless = [
        str(path.relative_to(ROOT)) for path in SOURCES if path.stem in {"util", "utils", "common", "misc", "helpers"}
    ]
    assert nameless == []


def modules_loaded_by(statement: str) -> set[str]:
    code = f"import sys; {statement}; print('\\n'.join(sys.modules))"
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60)
    return set(result.stdout.split())


def test_importing_the_package_loads_nothing_else() -> None:
    third_party = {"click", "orjson", "msgspec", "yaml", "numpy", "cryptography", "httptools", "uvloop"}
    assert modules_loaded_by("import sextant") & third_party == set()


def test_the_command_starts_without_the_servers() -> None:
    heavy = {"numpy", "cryptography", "httptools", "uvloop", "asyncio"}
    assert modules_loaded_by("import sextant._tools.cli.main") & heavy == set()
    # its commands are completed and explained without a client
    assert modules_loaded_by("import sextant._tools.cli.commands.store") & heavy == set()


def test_a_resource_command_loads_only_the_plain_client() -> None:
    unused = {
        "cryptography",
        "msgspec",
        "wsproto",
        "importlib.metadata",
        "sextant._shared.wire.http.h2",
        "sextant._shared.kube.kinds",
    }
    unused |= {
        "sextant._shared.kube.apimachinery.status",
        "sextant._shared.foundation.files.atomic",
        "sextant._shared.wire.http.h1_lenient",
    }
    unused |= {"shutil", "sextant._cluster.new_directory"}
    assert (
        modules_loaded_by(
            "import sextant._tools.cli.main, sextant._tools.cli.commands.get, sextant._tools.cli.kubectl.get"
        )
        & unused
        == set()
    )


def test_servers_load_what_few_clusters_use_only_at_its_first_use() -> None:
    at_start = (
        "_cluster.addons.instrumentation.provider",
        "_cluster.addons.pipelines.triggers.admission",
        "_systems.prometheus.factory",
    )
    later = (
        "_cluster.addons.instrumentation.image",
        "_cluster.addons.pipelines.cluster",
        "_systems.prometheus.remote.otlp.handler",
    )
    loaded = modules_loaded_by("; ".join(f"import sextant.{name}" for name in at_start))
    assert [name for name in later if f"sextant.{name}" in loaded] == []


def test_the_supervisor_and_the_node_load_no_control_plane() -> None:
    statement = (
        "from sextant._cluster.supervision import prefork as p, startup; import sextant._cluster.wiring.remote; "
        "p.preload([*p.COMMON_MODULES, *p.PRIVILEGED_MODULES, *p.OWN_MODULES['node']])"
    )
    # with uvloop loaded, nothing would be forked
    assert (
        modules_loaded_by(statement)
        & {"sextant._systems.kubernetes.apiserver.server", "sextant._systems.etcd.mvcc", "numpy", "uvloop"}
        == set()
    )
