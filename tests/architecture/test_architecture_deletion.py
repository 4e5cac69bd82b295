"""Trees are deleted by ``foundation.files.trees``, which stops at mount points. ``shutil.rmtree`` does not."""

import ast
from pathlib import Path

SOURCE = Path(__file__).parents[2] / "src"


def uses_rmtree(text: str) -> bool:
    nodes = ast.walk(ast.parse(text)) if "rmtree" in text else ()
    return any("rmtree" in (getattr(node, "attr", ""), getattr(node, "name", "")) for node in nodes)


def test_no_source_uses_rmtree():
    assert [str(path) for path in SOURCE.rglob("*.py") if uses_rmtree(path.read_text())] == []
