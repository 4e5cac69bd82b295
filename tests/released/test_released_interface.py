"""The public interface only grows."""

import ast
import dataclasses
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.released.released_names import missing_arguments, missing_protocol, module_name, public_modules
from tests.support.releases import RELEASES

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
REQUIRED = " required"


def breaks(promised: set[str], present: set[str]) -> list[str]:
    gone = [fact for fact in promised - present if fact.removesuffix(REQUIRED) not in present]
    demanded = [fact for fact in present - promised if fact.endswith(REQUIRED) and fact.split()[0] in promised]
    return sorted(gone + demanded)


@pytest.mark.uncompiled
def test_every_promised_name_argument_and_flag_is_there_without_a_warning():
    script = HERE.parents[1] / "scripts/check/public_interface.py"
    printed = subprocess.check_output([sys.executable, "-W", "error::DeprecationWarning", script], text=True)
    assert breaks(set((HERE / "interface.txt").read_text().splitlines()), set(printed.splitlines())) == []


@pytest.mark.parametrize(
    ("present", "is_broken"),
    [
        ({"f", "f a 0", "f b 1", "g", "g c 0 required"}, False),
        ({"f", "f a 1 required"}, True),
        ({"f", "f a 0 required", "f b 1 required"}, True),
        (set(), True),
    ],
)
def test_what_counts_as_a_break(present, is_broken):
    assert bool(breaks({"f", "f a 0 required"}, present)) is is_broken


def missing_names(*sources_and_modules: Path | str) -> list[str]:
    """Return what ``released_names.py`` finds missing in today's package."""
    done = subprocess.run(
        [sys.executable, HERE / "released_names.py", *sources_and_modules], capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


def remedy(fact: str) -> str:
    """Say how to mend one line of ``released_names.py``."""
    path, _, field = fact.partition(":+")
    if field:
        return (
            f"{path} is a released named tuple, and its new field {field} breaks callers that unpack it: "
            "remove the field, and carry the value in a new class, an argument or a property"
        )
    if fact.endswith((":position", ":required")):
        return f"{fact} breaks released calls: put a new argument last, and give it a default"
    return f"{fact} was released and is gone: restore it, or add its new name to a table in src/sextant/compat"


@pytest.mark.ci
@pytest.mark.uncompiled
def test_every_module_and_name_of_each_release_is_there(release_tree):
    missing = missing_names(*(release_tree(role) / "src" for role in RELEASES))
    superseded = [line for line in (HERE / "superseded.txt").read_text().splitlines() if not line.startswith("#")]
    assert missing == superseded, "\n".join(remedy(fact) for fact in missing if fact not in superseded)


@pytest.mark.uncompiled
def test_the_named_tuples_of_the_last_release_keep_their_fields(last_release):
    """Only their modules are imported, which is quick enough for ``make test``."""
    source = last_release / "src"
    modules = [module_name(file, source) for file in source.rglob("*.py") if "NamedTuple)" in file.read_text()]
    missing = missing_names(source, *modules)
    assert not missing, "\n".join(map(remedy, missing))


def test_a_new_field_in_a_released_named_tuple_is_refused():
    (released,) = ast.parse("class Point(NamedTuple):\n  x: int\n  y: int = 0").body

    class Same(NamedTuple):
        x: int
        y: int = 0

    class Grown(NamedTuple):
        x: int
        y: int = 0
        z: int = 0

    assert list(missing_protocol("Point", released, Same)) == []
    assert list(missing_protocol("Point", released, Grown)) == ["Point:+z"]
    assert "new field z breaks callers" in remedy("Point:+z")


@pytest.mark.parametrize(
    ("today", "expected"),
    [
        (lambda a, b=0, new=0, *, c, d=0: None, []),
        (lambda a=0, b=0, c=0, d=0: None, []),
        (lambda a, new=0, b=0, *, c, d=0: None, ["f(b):position"]),
        (lambda a, *, b=0, c, d=0: None, ["f(b):position"]),
        (lambda a, b, *, c, d=0: None, ["f(b):required"]),
        (lambda a, b=0, *, c, d, new: None, ["f(d):required", "f(new):required"]),
        (lambda a, b=0, *, c: None, ["f(d)"]),
    ],
)
def test_every_released_call_must_still_bind(today, expected):
    (released,) = ast.parse("def f(a, b=0, *, c, d=0): pass").body
    assert list(missing_arguments("f", released, today, {})) == expected


def test_a_released_dataclass_gains_no_required_field():
    (released,) = ast.parse("@dataclass\nclass Point:\n  x: int").body
    grown = dataclasses.make_dataclass("Point", ["x", "y", ("z", int, 0)])
    assert list(missing_protocol("Point", released, grown)) == ["Point(y):required"]


def test_a_new_module_is_private_or_documented(last_release):
    page = (HERE.parents[1] / "docs/reference/public-interface.md").read_text()
    first_column = "".join(re.findall(r"\n\|[^|]*", page))
    documented = set(re.findall(r"`(sextant\.[\w.]+)`", first_column))
    added = public_modules(HERE.parents[1] / "src").keys() - public_modules(last_release / "src").keys()
    assert added - documented == set(), "the next release would freeze these: give each a path with an underscore"


def logger_names(source: Path) -> set[str]:
    names = set()
    for file in source.rglob("*.py"):
        text = file.read_text()
        names.update(re.findall(r'getLogger\("([^"]+)"\)', text))
        if "getLogger(__name__)" in text:
            names.add(module_name(file, source))
    return names


@pytest.mark.parametrize("role", [*RELEASES][1:])  # the second release renamed loggers of the first
def test_loggers_keep_their_released_names(role, release_tree):
    """Log filters and logging configurations name loggers, so a logger does not follow its module when that moves."""
    assert logger_names(release_tree(role) / "src") - logger_names(HERE.parents[1] / "src") == set()
