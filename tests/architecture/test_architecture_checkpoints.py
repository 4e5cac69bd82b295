"""No checkpoint of a time slice lies under a thread lock; ``timeslices.py`` says why.

The check is by module: one that makes a lock neither has checkpoints nor imports from a module that has some.
Longer chains of calls, and callbacks, are not followed.
"""

import re
from pathlib import Path

SOURCES = Path(__file__).parents[2] / "src"
LOCK = re.compile(r"threading(\.| import .*)(R?Lock|Condition|(Bounded)?Semaphore)\b")
# Its lock is held only to write a file, on a thread of its own.
REVIEWED = {
    (
        "sextant._systems.collector.receivers.k8s_objects.receiver",
        "sextant._systems.collector.receivers.k8s_objects.records",
    ),
    ("sextant._systems.collector.receivers.k8s_objects.receiver", "sextant._systems.collector.slicing"),
}


def suspects(sources):
    """Return each module with a lock, paired with each module whose checkpoints it can call."""
    sliced = {name for name, text in sources.items() if "timeslices" in text and "checkpoint" in text}
    locking = {name: text for name, text in sources.items() if LOCK.search(text)}
    return {(name, other) for name, text in locking.items() for other in sliced & {name, *imports(text)}}


def imports(text):
    for package, names in re.findall(r"from ([\w.]+) import (\([^)]*|.*)", text):
        yield package
        yield from (f"{package}.{name}" for name in re.findall(r"\w+", names))


def test_modules_with_thread_locks_reach_no_checkpoints():
    paths = {".".join(path.relative_to(SOURCES).with_suffix("").parts): path for path in SOURCES.rglob("*.py")}
    assert suspects({name: path.read_text(encoding="utf-8") for name, path in paths.items()}) == REVIEWED


def test_a_lock_beside_a_checkpoint_is_found():
    sources = {
        "a.sliced": "from sextant._shared.foundation.concurrency.timeslices import checkpoint; threading.Lock()",
        "a.caller": "from a import sliced\nfrom threading import RLock",
        "a.other": "threading.Lock()",
    }
    assert suspects(sources) == {("a.sliced", "a.sliced"), ("a.caller", "a.sliced")}
