"""Privacy is marked once, at the top of the package, and the public modules only hand names on."""

import ast
import tomllib
from pathlib import Path

from tests.support.long_tests import GROUPS

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src/sextant"


def contract(name):
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    return next(one for one in contracts if one["name"] == name)


def only_hands_on(statement):
    match statement:
        case ast.ImportFrom() | ast.Expr(ast.Constant()) | ast.Assign([ast.Name("__all__")]):
            return True
    return False


def test_only_the_four_folders_at_the_top_have_an_underscore():
    marked = {str(path.relative_to(SOURCE)) for path in SOURCE.rglob("_[!_]*")}
    assert marked == {"_cluster", "_shared", "_systems", "_tools"}


def test_a_public_module_holds_only_imports_and_its_names():
    files = [*SOURCE.glob("[!_]*.py"), *SOURCE.glob("[!_]*/**/*.py")]
    modules = [file for file in files if file.stem != "__main__"]
    assert SOURCE / "client/__init__.py" in modules
    assert [file for file in modules if not all(map(only_hands_on, ast.parse(file.read_text()).body))] == []


def test_the_contract_names_every_public_package():
    public = {f"sextant.{path.stem}" for path in SOURCE.glob("[!_]*") if path.suffix == ".py" or any(path.glob("*.py"))}
    assert set(contract("No private module imports a public one")["forbidden_modules"]) == public


def test_every_package_is_in_a_layer():
    layered = {name.replace(".", "/") for layer in contract("Layers")["layers"] for name in layer.split(" | ")}
    files = [file for group in GROUPS for file in SOURCE.glob(f"{group}/*/__init__.py")]
    packages = {str(file.parent.relative_to(SOURCE)) for file in files}
    assert layered == {"_cluster", *packages} - set(GROUPS)
    assert [file for group in GROUPS for file in SOURCE.glob(f"{group}/[!_]*.py")] == []
