"""A server's own functions lose their annotations, and nothing else does."""

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

MODULE = """
from dataclasses import dataclass
from functools import singledispatch
from typing import ClassVar
from plugin import foreign

@dataclass
class Config:
    port: int
    borrowed: ClassVar[object] = foreign

    def method(self) -> int: ...
    @property
    def getter(self) -> int: ...
    @classmethod
    def of(cls) -> int: ...

def function() -> int: ...

@singledispatch
def kind(value): ...
@kind.register
def _(value: int): return "int"
"""
PROGRAM = """
import atexit, json, sys, typing
import sextant
from sextant._tools.cli import launch

def report():
    sextant.__path__.append(".")
    from sextant import sample as m
    own = (m.function, m.Config.method, m.Config.getter.fget, m.Config.of)
    hints = [list(typing.get_type_hints(one)) for one in (*own, m.Config, m.foreign)]
    print(json.dumps([hints, m.kind(1)]))

atexit.register(report)
launch()
"""


@pytest.mark.parametrize(("command", "kept"), [("up", []), ("run", []), ("version", ["return"])])
def test_servers_drop_only_the_annotations_of_their_own_functions(tmp_path, command, kept):
    (tmp_path / "sample.py").write_text(MODULE)
    (tmp_path / "plugin.py").write_text("def foreign(span: str): ...")
    output = subprocess.check_output([sys.executable, "-c", PROGRAM, command, "--help"], cwd=tmp_path, timeout=100)
    hints, dispatched = json.loads(output.splitlines()[-1])
    assert hints == [kept, kept, kept, kept, ["port", "borrowed"], ["span"]]
    assert dispatched == "int"
