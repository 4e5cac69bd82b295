"""Importing Sextant's modules without their functions' annotations, which are a tenth of an idle server's memory.

Python keeps a second function, ``__annotate__``, for each annotated one. It is dropped as soon as its module has run,
so decorators still see it, and the next module fills the gap. Classes keep their fields' annotations, from which
configurations are decoded. Other packages' modules, such as plug-ins, keep everything.
"""

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import FunctionType, ModuleType


def import_without_annotations() -> None:
    """Drop the annotations of the functions in each module of Sextant that this process imports from now on."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder)


class _Finder:
    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not name.startswith("sextant."):
            return None
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and type(spec.loader) is SourceFileLoader:
            spec.loader = _Loader(name, spec.loader.path)
        return spec


class _Loader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        for member in _members(module):
            function = _function_of(member)
            if type(function) is FunctionType and function.__module__ == module.__name__:
                function.__annotate__ = None


def _members(module: ModuleType) -> list[object]:
    """Return the module's variables, and the attributes of the classes that it defines."""
    members = list(vars(module).values())
    classes = [one for one in members if isinstance(one, type) and one.__module__ == module.__name__]
    for one in classes:
        members += vars(one).values()
    return members


def _function_of(member: object) -> object:
    """Return the function that a property, a static method or a class method wraps, and anything else as it is."""
    if isinstance(member, property):
        return member.fget
    if isinstance(member, (staticmethod, classmethod)):
        return member.__func__
    return member
