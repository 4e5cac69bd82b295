"""Prints each module, name, class member and argument of a release's source that today's package lacks.

Every call that a released function accepted must still bind: its arguments keep their positions, and none is newly
required. Modules with a private path are not released.

A dataclass or a named tuple must still be one, with its fields in their places. Callers unpack a named tuple, so it may
not gain a field either.

Usage: released_names.py SRC... [PACKAGE...]; packages such as sextant.store narrow it.
It runs in a process of its own because it imports every module.
"""

import ast
import dataclasses
import inspect
import re
import sys
import typing
import warnings
from annotationlib import Format, get_annotations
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
    function = getattr(function, "__func__", function)  # of a class method
    if not inspect.isfunction(function) or any("overload" in ast.unparse(mark) for mark in node.decorator_list):
        return
    parameters = inspect.signature(function).parameters
    for argument in (*node.args.args, *node.args.kwonlyargs):
        name = argument.arg
        is_private = name.startswith("_") or name in {"self", "cls"}
        if not is_private and name not in parameters and (function.__module__, name) not in renamed:
            yield f"{path}({name})"
    new_names = {old: new for (module, old), new in renamed.items() if module == function.__module__}
    forms = typing.get_overloads(function) or [function]
    breaks = [list(broken_calls(path, node.args, inspect.signature(form).parameters, new_names)) for form in forms]
    if all(breaks):
        yield from broken_calls(path, node.args, parameters, new_names)


def broken_calls(path, released, parameters, new_names):
    """Yield the arguments that have left their released position, and those that a released call may lack."""

    def current_name(argument):
        return argument.arg if argument.arg in parameters else new_names.get(argument.arg, argument.arg)

    were_positional = [current_name(argument) for argument in (*released.posonlyargs, *released.args)]
    positional = [name for name, one in parameters.items() if one.kind <= one.POSITIONAL_OR_KEYWORD]
    takes_more = any(one.kind is one.VAR_POSITIONAL for one in parameters.values())
    for position, name in enumerate(were_positional):
        if position >= len(positional):
            has_moved = name in parameters or not takes_more
        else:
            has_moved = name in parameters and positional[position] != name
        if has_moved:
            yield f"{path}({name}):position"

    always_given = set(positional[: len(were_positional) - len(released.defaults)])
    for argument, default in zip(released.kwonlyargs, released.kw_defaults, strict=True):
        if default is None:
            always_given.add(current_name(argument))
    for name, one in parameters.items():
        is_variadic = one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
        if one.default is one.empty and not is_variadic and name not in always_given:
            yield f"{path}({name}):required"


def missing_fields(path, node, kind, names, positional):
    """Yield the released fields that are not among today's ``names``, or have lost their place among ``positional``."""
    fields = [one for one in node.body if isinstance(one, ast.AnnAssign)]
    fields = [one for one in fields if not re.match("ClassVar|InitVar|KW_ONLY", ast.unparse(one.annotation))]
    while fields and fields[-1].target.id.startswith("_"):  # private, and no public field's position depends on it
        fields.pop()
    today = [getattr(inspect.getattr_static(kind, one.target.id, None), "_name", one.target.id) for one in fields]
    yield from (f"{path}:{name}" for name in today if name not in names)
    if "kw_only=True" not in "".join(map(ast.unparse, node.decorator_list)):
        wanted = [name for name, one in zip(today, fields, strict=True) if "kw_only=True" not in ast.unparse(one)]
        inherits = bool(node.bases) and not issubclass(kind, tuple)
        first = next((at for at, name in enumerate(positional) if name in wanted), 0) if inherits else 0
        if positional[first : first + len(wanted)] != wanted:
            yield f"{path}:order"


def newly_required_fields(path, node, kind):
    """Yield the fields without a default that a dataclass has gained, or that had one."""
    released = [one for one in node.body if isinstance(one, ast.AnnAssign)]
    required = [one.target.id for one in released if not has_default(one)]
    required = [getattr(inspect.getattr_static(kind, name, None), "_name", name) for name in required]
    for field in dataclasses.fields(kind):
        is_required = field.init and field.default is field.default_factory is dataclasses.MISSING
        is_public_and_own = field.name in inspect.get_annotations(kind) and not field.name.startswith("_")
        if is_required and is_public_and_own and field.name not in required:
            yield f"{path}({field.name}):required"


def has_default(field):
    if field.value is None:
        return False
    value = ast.unparse(field.value)
    return "default" in value or not value.startswith(("field(", "dataclasses.field("))


def missing_protocol(path, node, kind):
    """Yield what a released named tuple or dataclass has lost: its kind, a field, or a generated method."""
    marks = [ast.unparse(mark) for mark in node.decorator_list]
    options = next((mark for mark in marks if re.match(r"(dataclasses\.)?dataclass\b", mark)), None)
    if any(ast.unparse(base).endswith("NamedTuple") for base in node.bases):
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            yield from missing_fields(path, node, kind, kind._fields, list(kind._fields))
            released = sum(isinstance(statement, ast.AnnAssign) for statement in node.body)
            yield from (f"{path}:+{name}" for name in kind._fields[released:])
        else:
            yield f"{path}:NamedTuple"
    elif options is not None and not dataclasses.is_dataclass(kind):
        yield f"{path}:dataclass"
    elif options is not None:
        fields = dataclasses.fields(kind)
        positional = [field.name for field in fields if not field.kw_only]
        yield from missing_fields(path, node, kind, [field.name for field in fields], positional)
        yield from newly_required_fields(path, node, kind)
        today = kind.__dataclass_params__
        promised = {
            "eq": "eq=False" not in options,
            "order": "order=True" in options,
            "frozen": "frozen=True" in options,
        }
        yield from (f"{path}:{name}=True" for name, was_set in promised.items() if was_set and not getattr(today, name))
        if today.frozen and not promised["frozen"]:
            yield f"{path}:frozen=False"


def missing_members(path, body, owner, renamed):
    for name, node in definitions(body):
        value = getattr(owner, name, inspect.getattr_static(owner, name, MISSING))
        if value is MISSING:
            if not any(
                name in get_annotations(base, format=Format.FORWARDREF) for base in getattr(owner, "__mro__", [owner])
            ):
                yield f"{path}.{name}"
        elif isinstance(node, ast.ClassDef):
            yield from missing_protocol(f"{path}.{name}", node, value)
            yield from missing_members(f"{path}.{name}", node.body, value, renamed)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from missing_arguments(f"{path}.{name}", node, value, renamed)


def module_name(file, source):
    return ".".join(file.relative_to(source).with_suffix("").parts).removesuffix(".__init__")


def public_modules(source):
    """The files by module name, without those that have a private part in their path."""
    files = {module_name(file, source): file for file in source.rglob("*.py")}
    return {name: file for name, file in files.items() if "._" not in name}


def main(sources, packages):
    warnings.filterwarnings("ignore", r"sextant\.\S+ is deprecated", DeprecationWarning)
    rows = import_module("sextant.compat.members").RENAMED_MEMBERS
    renamed = {(row.partition(":")[0], row.partition("(")[2][:-1]): new for row, new in rows.items()}
    modules = {(name, file.read_text()) for source in sources for name, file in public_modules(source).items()}
    missing = set()
    for name, text in sorted(module for module in modules if module[0].startswith(packages)):
        missing.update(missing_members(name, ast.parse(text).body, import_module(name), renamed))
    sys.stdout.writelines(f"{line}\n" for line in sorted(missing))


if __name__ == "__main__":
    chosen = tuple(argument for argument in sys.argv[1:] if re.fullmatch(r"sextant[.\w]*", argument))
    main([Path(argument) for argument in sys.argv[1:] if argument not in chosen], chosen or ("sextant",))
