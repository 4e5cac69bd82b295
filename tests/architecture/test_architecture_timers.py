"""Periodic tasks run through ``periodic.every``, so that a failed round is treated alike everywhere.

A timer loop is an endless loop in a coroutine that pauses for a time in each round. These loops are none:

- a wait that ends on a condition, which has a test, a ``break`` or a ``return``;
- a worker that waits for an event without a time limit, and pauses only to gather changes;
- a retry loop, which pauses only after an exception.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "src" / "sextant"
EXCEPTIONS = {
    "_cluster/supervision/fork_server.py:serve_short_commands": "it waits for a command, and sleeps after a failure",
    "_shared/kube/client/stdio/terminal.py:sizes": (
        "a generator of a command's terminal sizes, whose caller gets its errors"
    ),
    "_systems/kubernetes/scheduler/live/dispatcher.py:_run": (
        "the worker of a queue, which sleeps until the next entry is due"
    ),
    "_systems/etcd/etcd_client/watches.py:_send": "the writer of one stream, which must end when that stream fails",
    "_systems/containers/docker/containers/pods.py:raise_refusal": "a wait that ends by raising what it has waited for",
    "_tools/dev/pipeline/loop.py:_follow_pods": "a part of a command, which reports to its terminal and not to a log",
}
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)
_LOOPS = (ast.While, ast.For, ast.AsyncFor)


def descendants(node, skipping=()) -> Iterator[ast.AST]:
    """Yield the nodes below ``node``, but not those in nested functions or in nodes of the types ``skipping``."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, (*_FUNCTIONS, *skipping)):
            yield child
            yield from descendants(child, skipping)


def called_name(node) -> str:
    return ast.unparse(node.func).rpartition(".")[2] if isinstance(node, ast.Call) else ""


def is_endless(loop) -> bool:
    if isinstance(loop, ast.While):
        has_no_end = isinstance(loop.test, ast.Constant)
    else:
        has_no_end = any(
            called_name(node) in {"count", "cycle"} or (called_name(node) == "repeat" and len(node.args) == 1)
            for node in ast.walk(loop.iter)
        )
    breaks = any(isinstance(node, ast.Break) for node in descendants(loop, _LOOPS))
    returns = any(isinstance(node, ast.Return) for node in descendants(loop))
    return has_no_end and not breaks and not returns


def is_pause(node) -> bool:
    """Whether a node sleeps for a time, or waits for an event with a time limit."""
    if isinstance(node, ast.AsyncWith):
        has_limit = any(called_name(item.context_expr) == "timeout" for item in node.items)
        return has_limit and any(map(is_wait_for_event, descendants(node)))
    if called_name(node) == "wait_for":
        return any(called_name(argument) == "wait" for argument in node.args)
    return called_name(node) == "sleep" and [ast.unparse(argument) for argument in node.args] != ["0"]


def is_wait_for_event(node) -> bool:
    return isinstance(node, ast.Await) and called_name(node.value) in {"wait", "lost_before"} and not is_timed(node)


def is_timed(node) -> bool:
    return any(keyword.arg == "timeout" for keyword in node.value.keywords)


def is_timer_loop(loop) -> bool:
    pauses = any(map(is_pause, descendants(loop, (ast.ExceptHandler, ast.While))))
    is_worker = any(map(is_wait_for_event, descendants(loop, (ast.AsyncWith,))))
    return pauses and not is_worker and is_endless(loop)


def lacks_attempt(loop) -> bool:
    """Whether a loop over ``every`` forgets the ``with`` block, without which a failure would end it."""
    if not isinstance(loop, ast.AsyncFor) or called_name(loop.iter) != "every":
        return False
    entered = {ast.unparse(node.context_expr) for node in descendants(loop) if isinstance(node, ast.withitem)}
    return ast.unparse(loop.target) not in entered


def offenders(source: str) -> list[str]:
    """Return the names of the coroutines that have a hand-written timer loop."""
    return [
        function.name
        for function in ast.walk(ast.parse(source))
        if isinstance(function, ast.AsyncFunctionDef)
        for loop in descendants(function)
        if isinstance(loop, _LOOPS) and (is_timer_loop(loop) or lacks_attempt(loop))
    ]


def test_no_timer_loop_is_written_by_hand():
    found = {
        f"{path.relative_to(SOURCE).as_posix()}:{name}"
        for path in SOURCE.rglob("*.py")
        if "async def" in (source := path.read_text(encoding="utf-8"))
        for name in offenders(source)
    }
    assert sorted(found - EXCEPTIONS.keys()) == [], "use periodic.every"
    assert sorted(EXCEPTIONS.keys() - found) == [], "these exceptions are no longer needed"


@pytest.mark.parametrize(
    ("body", "is_refused"),
    [
        ("while True:\n await clock.sleep(5)\n work()", True),
        ("while True:\n try: work()\n except OSError: log()\n await clock.sleep(5)", True),
        ("while True:\n work()\n async with timeout(clock, 5): await woken.wait()", True),
        ("while True:\n work()\n await first_of(woken.wait(), clock.sleep(5))", True),
        ("while True:\n for item in items:\n  if item: break\n await clock.sleep(5)", True),
        ("for pause in chain([1], repeat(5)):\n await clock.sleep(pause)", True),
        ("async for attempt in every(5, 'x', clock, log):\n work()", True),
        ("async for attempt in every(5, 'x', clock, log):\n with attempt: work()", False),
        ("while not is_ready():\n await clock.sleep(5)", False),
        ("while True:\n if is_ready(): return\n await clock.sleep(5)", False),
        ("while True:\n await changed.wait()\n await clock.sleep(0.1)\n work()", False),
        ("while True:\n try: await accept()\n except OSError: await clock.sleep(1)", False),
    ],
)
def test_timer_loops_are_told_from_other_loops(body, is_refused):
    source = "async def task():\n" + "".join(f" {line}\n" for line in body.splitlines())
    assert offenders(source) == (["task"] if is_refused else [])
