"""The public interface only grows."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
REQUIRED = " required"


def breaks(promised: set[str], present: set[str]) -> list[str]:
    gone = [fact for fact in promised - present if fact.removesuffix(REQUIRED) not in present]
    demanded = [fact for fact in present - promised if fact.endswith(REQUIRED) and fact.split()[0] in promised]
    return sorted(gone + demanded)


def test_every_promised_name_argument_and_flag_is_there():
    printed = subprocess.check_output([sys.executable, HERE.parents[1] / "scripts/public_interface.py"], text=True)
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


def test_every_module_of_the_release_can_be_imported(release):
    files = [path.relative_to(release / "src") for path in (release / "src").rglob("*.py") if path.stem != "__main__"]
    names = sorted(".".join(file.with_suffix("").parts).removesuffix(".__init__") for file in files)
    done = subprocess.run(
        [sys.executable, "-c", f"import {', '.join(names)}"], capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
def test_every_name_of_the_latest_release_is_there(latest_release):
    done = subprocess.run(
        [sys.executable, HERE / "released_names.py", latest_release / "src"],
        capture_output=True,
        text=True,
        check=False,
    )
    removed = [line for line in (HERE / "removed.txt").read_text().splitlines() if line and not line.startswith("#")]
    assert (done.returncode, sorted(done.stdout.split()), done.stderr) == (0, sorted(removed), "")


def logger_names(source: Path) -> set[str]:
    names = set()
    for file in source.rglob("*.py"):
        text = file.read_text()
        names.update(re.findall(r'getLogger\("([^"]+)"\)', text))
        if "getLogger(__name__)" in text:
            names.add(".".join(file.relative_to(source).with_suffix("").parts).removesuffix(".__init__"))
    return names


def test_loggers_keep_their_released_names(latest_release):
    """Log filters and logging configurations name loggers, so a logger does not follow its module when that moves."""
    assert logger_names(latest_release / "src") - logger_names(HERE.parents[1] / "src") == set()
