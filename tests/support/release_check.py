"""Run the steps that a release must pass, except those that have passed already.

The record belongs to the version. Each result names the packages that have changed since the commits that it tested,
and after a fix, ``--again`` names what the fix touches.
docs/contributing/make-a-release.md describes the steps and the record.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from sextant import __version__
from tests.support.long_tests import PACKAGE, PEERS, ROOT, changed_since, package_of
from tests.support.release_exemptions import SUBJECTS, exemption
from tests.support.resuming import Results
from tests.vm.layers import HOST_ARCHITECTURE, PYTHON
from tests.vm.profiles import ALL_PROFILES, Profile

WHEEL_TAG = f"cp{PYTHON.replace('.', '')}"
SYSTEM_PACKAGES = {"vm-arm64": ["qemu-system-arm", "qemu-user-static"]}
INTERRUPTED = 128 + signal.SIGINT
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# Each of these would make a step check less than its name says. MAKEFLAGS carries the variables of make's command line.
NARROWING_VARIABLES = (
    *("MAKEFLAGS", "PYTEST_ADDOPTS", "PYTEST_FLAGS", "TIER", "PYTHONPATH"),
    *("SEXTANT_NATIVE", "SEXTANT_PYTHONS", "SEXTANT_REWRITE", "SEXTANT_VM_WHEEL", "SEXTANT_BARE_WHEEL"),
    *("SEXTANT_FAULTS", "SEXTANT_FAULT_NAMES", "SEXTANT_FAULT_SYSTEMS", "SEXTANT_COMPOSE_SEEDS"),
    *("SEXTANT_VERIFY", "SEXTANT_RECOVERY_SECONDS"),
)
FUNCTIONS = """
export SEXTANT_LONG=1
flags=(--strict-skips --timeout=300 "--cpu-times=$RECORD/cpu-times.tsv")

# prepare PEERS...
prepare() {
  scripts/install/install_system_packages.sh
  scripts/install/install_peers.sh "$PYTHON" usual "$@"
  make -s node_modules/.stamp
}
run_tests() { "$PYTHON" -m pytest -q "${flags[@]}" "$@"; }
resume_tests() {
  run_tests "--resume=$RECORD" -n "${WORKERS:-3}" --dist loadgroup --no-loadscope-reorder --ignore tests/vm "$@"
}
use_compiled_form() {
  scripts/package/unpack_compiled_form.sh "$PYTHON"
  export PYTHONPATH=$PWD/build/ci
}
# use_wheel VARIABLE PYTHON_TAG
use_wheel() {
  local wheels=("$RECORD"/../wheels/dist/*-"$2"-*.whl)
  [ -e "${wheels[0]}" ] || { echo "this step needs the step wheels" >&2; exit 1; }
  echo "${wheels[0]##*/} is from the step wheels, $(<"$RECORD/../wheels/outcome.txt")"
  cat "$RECORD/../wheels/commits.txt" >>"$RECORD/commits.txt"
  export "$1=${wheels[0]}"
}
"""


def steps() -> dict[str, str]:
    """Return each step's script by its name. Bash runs it after ``FUNCTIONS``, with the step's folder in ``RECORD``."""
    peers = " ".join(group for groups in PEERS.values() for group in groups)
    return {
        "static": "prepare; SEXTANT_LONG=0 make check PYTEST_FLAGS=--strict-skips",
        "site": "make site",
        "quick": "prepare; use_compiled_form; resume_tests --tier quick --ignore tests/released",
        "ci": "prepare; use_compiled_form; resume_tests --tier ci --ignore tests/released",
        "releases": "prepare; use_compiled_form; resume_tests --tier all tests/released",
        "long": f"""
            prepare {peers}
            make -s .venv/.site
            use_compiled_form
            resume_tests --tier long --ignore tests/released
        """,
        "sources": "prepare; resume_tests --tier ci --of-compiled-modules -m 'uncompiled or not (slow or ci)'",
        "windows": """
            prepare
            export SEXTANT_WINE_DRIVE=$RECORD SEXTANT_LONG=0
            "$PYTHON" -m tests.support.wine -m pytest -q --portable --timeout=300 --resume=D:/
        """,
        "wheels": 'rm -rf "$RECORD/dist"; make dist; cp -r dist "$RECORD"',
        "bare-debian": f"""
            use_wheel SEXTANT_BARE_WHEEL {WHEEL_TAG}
            prepare
            run_tests tests/e2e/test_e2e_install_bare.py -k 'charts and wheel'
        """,
        **{f"vm-{profile.name}": machine_step(profile) for profile in ALL_PROFILES},
    }


def machine_step(profile: Profile) -> str:
    """A guest's tests build on each other, so they are not resumed."""
    machine = f"vm-{profile.name}"
    lines = []
    if profile.architecture == HOST_ARCHITECTURE:  # `make dist` compiles for no other
        lines.append(f"use_wheel SEXTANT_VM_WHEEL {WHEEL_TAG}")
    lines.append(f"scripts/install/install_system_packages.sh {' '.join(SYSTEM_PACKAGES.get(machine, []))}")
    lines.append(f"run_tests tests/vm --tier all -k '{profile.name}] or [{profile.name}-' --capture=tee-sys")
    return "\n".join(lines)


class Step:
    """A script, and the folder with its log and its outcome."""

    def __init__(self, script: str, folder: Path) -> None:
        self.name = folder.name
        self._script = script
        self._folder = folder
        self._outcome = folder / "outcome.txt"
        self._commits = folder / "commits.txt"

    def outcome(self) -> str:
        return self._outcome.read_text().strip() if self._outcome.exists() else "not run"

    def has_passed(self) -> bool:
        return self.outcome().startswith(("passed", "not needed"))

    def changes(self) -> str:
        """Name what differs from the tested commits. A step that resumed, or took an earlier wheel, tested several."""
        try:
            commits = set(self._commits.read_text().split())
            changed = {subject_of(path) for commit in commits for path in changed_since(commit)}
        except FileNotFoundError, subprocess.CalledProcessError:
            return "unknown, since the tested commit is not found"
        return " ".join(sorted(changed)) or "nothing"

    def describe(self) -> str:
        line = f"{self.name:14}{self.outcome()}"
        return f"{line}; changed since: {self.changes()}" if self._outcome.exists() else line

    def forget(self, what: str) -> bool:
        """Forget this step, or the passes of the tests whose names start so. Return whether either applied."""
        if what == self.name:
            if self._folder.exists():
                shutil.rmtree(self._folder)
            return True
        if what.startswith("tests/") and Results(self._folder).forget(what):
            self._outcome.write_text("partly to be repeated\n")
            return True
        return False

    def run(self, commit: str) -> None:
        self._folder.mkdir(parents=True, exist_ok=True)
        started = datetime.now(UTC)
        when = f"at {commit}, {started:%Y-%m-%d %H:%M} UTC"
        if reason := exemption(self.name, commit):
            self._commits.write_text(f"{commit}\n")
            self._outcome.write_text(f"not needed {when}, since {reason}\n")
            return
        self._outcome.write_text(f"unfinished {when}\n")
        is_resumed = bool(Results(self._folder).passed())
        with self._commits.open("a" if is_resumed else "w") as commits:
            commits.write(f"{commit}\n")
        variables = {name: value for name, value in os.environ.items() if name not in NARROWING_VARIABLES}
        variables |= {"RECORD": str(self._folder), "PYTHON": sys.executable}
        script = f"{FUNCTIONS}\necho '== {self.name} {when}'\n{self._script}"
        code = run_logged(script, variables, self._folder / "log.txt")
        minutes = (datetime.now(UTC) - started).total_seconds() / 60
        self._outcome.write_text(f"{'failed' if code else 'passed'} {when}, in {minutes:.0f} min\n")


def subject_of(path: str) -> str:
    """Return a source's package, and for any other file its entry at the top of the checkout."""
    if path.startswith(PACKAGE):
        return "sextant." + package_of(path).replace("/", ".")
    return path.partition("/")[0]


def run_logged(script: str, variables: Mapping[str, str], log: Path) -> int:
    """Run a script, with its output also appended to the log.

    A signal to stop reaches it as Ctrl-C, so that tests take their clusters down. Then KeyboardInterrupt is raised.
    """
    command = ["bash", "-euo", "pipefail", "-c", script]
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    received = []

    def interrupt(number: int, _frame: object) -> None:
        received.append(number)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)

    process = subprocess.Popen(command, cwd=ROOT, env=variables, process_group=0, **streams)
    heeded = [number for number in STOP_SIGNALS if signal.getsignal(number) != signal.SIG_IGN]  # as under nohup
    handlers = {number: signal.signal(number, interrupt) for number in heeded}
    with process, log.open("ab", buffering=0) as file:
        while output := process.stdout.read1():
            file.write(output)
            sys.stdout.buffer.write(output)
            sys.stdout.buffer.flush()
    for number, handler in handlers.items():
        signal.signal(number, handler)
    if received:
        raise KeyboardInterrupt
    return process.returncode


def clean_commit() -> str:
    """Return the commit that is checked. With other changes in the checkout, the record would not be true of it."""
    if changes := subprocess.check_output(["git", "status", "--porcelain"], cwd=ROOT, text=True):
        sys.exit(f"release-check: commit or remove these changes first:\n{changes}")
    return subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, text=True).strip()


def record_folder() -> Path:
    state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state")
    return state / "sextant-release-check" / __version__


def summary(all_steps: list[Step]) -> str:
    lines = [step.describe() for step in all_steps]
    passed = sum(step.has_passed() for step in all_steps)
    lines.append(
        f"{passed} of {len(all_steps)} steps have passed or are not needed. The record is in {record_folder()}"
    )
    return "".join(f"{line}\n" for line in lines)


def run_pending(selected: Iterable[Step]) -> None:
    for step in selected:
        may_be_needed_now = step.name in SUBJECTS and step.outcome().startswith("not needed")
        if may_be_needed_now or not step.has_passed():
            step.run(clean_commit())


def main(arguments: list[str], scripts: Mapping[str, str]) -> int:
    parser = argparse.ArgumentParser(prog="release-check", description=__doc__)
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"run only these, of: {' '.join(scripts)}")
    parser.add_argument("--again", action="append", default=[], help="a step, or the start of tests' names, to repeat")
    parser.add_argument("--status", action="store_true", help="run nothing, and print the record")
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.steps if name not in scripts]:
        parser.error(f"there is no step {unknown[0]}; the steps are: {' '.join(scripts)}")
    by_name = {name: Step(script, record_folder() / name) for name, script in scripts.items()}
    for what in options.again:
        applied = [step.forget(what) for step in by_name.values()]
        if not any(applied):
            parser.error(f"{what} is neither a step nor the start of the name of a test that has passed")
    selected = [by_name[name] for name in options.steps or scripts]
    try:
        if not options.status:
            run_pending(selected)
    except KeyboardInterrupt:
        return INTERRUPTED
    finally:
        sys.stdout.write(summary(list(by_name.values())))
    return 0 if all(step.has_passed() for step in selected) else 1


if __name__ == "__main__":
    # A shell's background job ignores SIGINT, and the steps would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.exit(main(sys.argv[1:], steps()))
