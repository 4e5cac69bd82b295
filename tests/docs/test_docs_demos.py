"""What the pages show is what one sees."""

import re
from dataclasses import replace

import pytest

from tests.support.demos import demos, missing_for, normal
from tests.support.effort import long_test

pytestmark = pytest.mark.ci


@pytest.mark.slow
@pytest.mark.timeout(0)  # the shell has the page's own limit
@pytest.mark.xdist_group("demos")
def test_the_page_shows_what_happens(runnable, demo_shell, compare):
    outputs = demo_shell.run(runnable)
    differing = [
        f"$ {step.command}\n--- shown\n{chr(10).join(step.expected)}\n--- seen\n{chr(10).join(seen)}\n"
        for step, seen in zip(runnable.steps, outputs, strict=False)
        if not compare(step.expected, seen)
    ]
    if differing:
        differing.append(f"end:\n{chr(10).join(outputs[-1])}\n{(demo_shell.directory / 'logs').read_text()[-3000:]}")
    assert not differing, "\n".join(differing)


@pytest.mark.parametrize(
    ("shown", "seen", "same"),
    [
        (["a  b"], ["a b"], True),
        (["a"], ["b"], False),
        (["hello-7d9c8b7f6-x2x9z 5s"], ["hello-5f5f5f5f5-aaaaa   12m"], True),
        (["10.88.0.2"], ["10.88.0.9"], True),
        (["a", "...", "z"], ["a", "b", "c", "z"], True),
        (["a", "...", "z"], ["a", "b"], False),
        ([], [""], True),
    ],
)
def test_how_outputs_are_compared(compare, shown, seen, same):
    assert compare(shown, seen) is same


FIRST_PAGE = """<!-- demo: programs -->
```console
$ sh -c 'trap "echo stopped >state; exit" INT; echo started; while :; do sleep 0.1; done'  # keeps running
started
$ echo >>attempts; wc -l <attempts  # after a moment
2
```"""
NEXT_PAGE = """<!-- continues: docs/first.md -->
<!-- demo: programs -->
```console
$ cat state  # after Ctrl-C
stopped
```"""


@long_test
def test_a_page_continues_another_and_comments_are_followed(demo_shell):
    tree = demo_shell.directory
    (tree / "docs").mkdir()
    (tree / "docs/first.md").write_text(FIRST_PAGE)
    (tree / "README.md").write_text(NEXT_PAGE)
    (demo,) = demos(tree)
    assert demo_shell.run(demo)[:-1] == [["started"], ["2"], ["stopped"]]


SUPERSEDED_LINES = {
    # A new image asks nothing new of the scheduler, so this gap is not the commit's.
    "Plan: not fully checked. 0 to create, 1 to change, 0 to delete, 1 to restart. Not checked: scheduling.",
    # The restart of a written object stands below its change, which already shows these fields.
    "Restarts:",
    "~ deployment/web in default: restarts 1 pod (ready: 1 before, 1 at fewest, 1 after)",
    "spec.containers[nginx].image: nginx:v1 -> nginx:v2",
    "! statefulset/db in default: restarts 1 pod with DOWNTIME (ready: 1 before, 0 at fewest, 1 after)",
    "spec.containers[db].resources.requests.memory: 1Gi -> 2Gi",
}
SHOWN_RELEASES = ["last"]
NEEDS_CONSENT = re.compile(r"^sextant (snapshot restore|snapshot delete|changes --purge) (?!-y )")
"""The upgrade steps tell scripts to add ``-y`` to these."""


@long_test
@pytest.mark.parametrize("release", SHOWN_RELEASES)
def test_no_demonstration_of_a_release_is_left_out(release, release_tree):
    """The test below goes by today's pages."""
    assert {demo.page for demo in demos(release_tree(release))} <= {demo.page for demo in demos()}


@long_test
@pytest.mark.slow
@pytest.mark.timeout(0)  # the shell has the page's own limit
@pytest.mark.parametrize("name", [demo.page for demo in demos()])
@pytest.mark.parametrize("release", SHOWN_RELEASES)
def test_what_a_release_showed_still_happens(name, release, release_tree, demo_shell):
    tree = release_tree(release)
    if demo := {one.page: one for one in demos(tree)}.get(name):
        steps = (replace(step, command=NEEDS_CONSENT.sub(r"\g<0>-y ", step.command)) for step in demo.steps)
        demo = replace(demo, steps=tuple(steps))
    if demo is None or demo in demos():
        pytest.skip("today's page is new or shows the same, and is run")
    if reason := missing_for(demo):
        pytest.skip(reason)
    for step, seen in zip(demo.steps, demo_shell.run(demo, tree), strict=False):
        # A command may say more than it did.
        missing = set(normal(step.expected)) - {"...", *normal(seen), *SUPERSEDED_LINES}
        assert not missing, f"$ {step.command}\n{seen}"
