"""The TypedDicts that the generators are checked against are those that Envoy's protobuf descriptors give."""

import ast

from scripts.build_envoy_types import TARGET, render


def classes(text):
    return [ast.unparse(node) for node in ast.parse(text).body if isinstance(node, ast.ClassDef)]


def test_the_modules_are_what_the_script_writes():
    files = render()
    assert set(files) == set(TARGET.glob("[a-z]*.py"))
    for path, text in files.items():
        assert classes(path.read_text()) == classes(text), "run scripts/build_envoy_types.py"
