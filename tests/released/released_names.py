"""Prints each module, name, class member and argument of a release's source that today's package lacks.

Usage: released_names.py SRC. It runs in a process of its own because it imports every module.
"""

import ast
import inspect
import sys
from importlib import import_module
from pathlib import Path

MISSING = object()


def definitions(body):
    """The public names that a module or class body defines, each with its statement."""
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names = [node.name]
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            parts = [part for target in targets for part in getattr(target, "elts", [target])]
            names = [part.id for part in parts if isinstance(part, ast.Name)]
        else:
            continue
        yield from ((name, node) for name in names if not name.startswith("_") or name == "__init__")


def missing_arguments(path, node, function, renamed):
    if not inspect.isfunction(function) or any("overload" in ast.unparse(mark) for mark in node.decorator_list):
        return
    parameters = inspect.signature(function).parameters
    for argument in (*node.args.args, *node.args.kwonlyargs):
        name = argument.arg
        is_private = name.startswith("_") or name in {"self", "cls"}
        if not is_private and name not in parameters and (function.__module__, name) not in renamed:
            yield f"{path}({name})"


def missing_members(path, body, owner, renamed):
    for name, node in definitions(body):
        value = getattr(owner, name, MISSING)
        if value is MISSING:
            if not any(name in vars(base).get("__annotations__", ()) for base in getattr(owner, "__mro__", [owner])):
                yield f"{path}.{name}"
        elif isinstance(node, ast.ClassDef):
            yield from missing_members(f"{path}.{name}", node.body, value, renamed)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from missing_arguments(f"{path}.{name}", node, value, renamed)


def main(source):
    rows = import_module("sextant.moved").RENAMED
    renamed = {(row.partition(":")[0], row.partition("(")[2][:-1]) for row in rows}
    for file in sorted(source.rglob("*.py")):
        name = ".".join(file.relative_to(source).with_suffix("").parts).removesuffix(".__init__")
        if file.stem != "__main__":
            for line in missing_members(name, ast.parse(file.read_text()).body, import_module(name), renamed):
                sys.stdout.write(f"{line}\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
