"""The files of nodes and pod rules, and how rules and annotations combine."""

import math
import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.config import ConfigError
from sextant._tools.simulation.nodes import load_nodes
from sextant._tools.simulation.outcomes import PodRule, load_pod_rules, outcome_of
from tests.support.simulation import pod

NODES = "apiVersion: simulation.sextant.dev/v1\nkind: Nodes\nnodes: "
RULES = "apiVersion: simulation.sextant.dev/v1\nkind: PodRules\nrules: "


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_manuals_examples_load(tmp_path, encoding):
    page = (Path(__file__).parents[3] / "docs/format/simulation.md").read_text()
    for name, text in zip(("nodes", "rules"), re.findall(r"```yaml\n(.*?)```", page, re.DOTALL), strict=True):
        (tmp_path / name).write_text(text, encoding, newline="\r\n")
    assert [node.name for node in load_nodes(tmp_path / "nodes")] == ["worker-1", "worker-2", "gpu"]
    assert load_pod_rules(tmp_path / "rules")[0] == PodRule("postgres", ready_after="20s")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "apiVersion is missing"),
        (NODES.replace("v1", "v2"), "expected 'simulation.sextant.dev/v1'"),
        (NODES + "[{name: A}]", "invalid name 'A'"),
        (NODES + "[{name: a, zones: b}]", "unknown field `zones`"),
        (NODES + "[{name: a, count: 1}, {name: a-1}]", "2 nodes are named 'a-1'"),
        (NODES + "[{name: a, count: 5000}, {name: b}]", "between 0 and 5000"),
        (NODES + "[{name: a, capacity: {memory: 4GB}}]", "invalid memory '4GB'"),
        (NODES + "[{name: a, capacity: {cpus: 4}}]", "invalid resource 'cpus'"),
        (RULES + "[{image: a, runFor: soon}]", 'invalid duration "soon"'),
        (RULES + "[{image: a, startDelay: -1}]", "not negative"),
        (RULES + "[{image: a, exitCode: 256}]", "between 0 and 255"),
    ],
)
def test_an_invalid_file_is_refused_with_the_cause(tmp_path, text, message):
    (path := tmp_path / "file.yaml").write_text(text)
    with pytest.raises(ConfigError, match=f"file.yaml: .*{message}"):
        (load_pod_rules if text.startswith(RULES) else load_nodes)(path)


def test_a_containers_annotation_overrides_the_pods_which_overrides_the_first_matching_rule():
    rules = [PodRule("app:2", logs="other"), PodRule("app", exit_code=1, run_for=5, logs="rule"), PodRule("*")]
    annotations = {"exit-code.main": "3", "exit-code": "2", "run-for": "1m"}
    annotated = pod("a", annotations, initContainers=[{"name": "init", "image": "app:5000/init"}])
    main, init = (outcome_of(annotated, name, rules) for name in ("main", "init"))
    assert (main.exit_code, main.run_for, main.logs) == (3, 60, ["rule"])
    assert (init.exit_code, init.run_for, init.logs) == (0, 0, [])


@given(st.sampled_from(["start-delay", "exit-code", "ready", "logs"]), st.text("0123456789.-ehmsnaif", max_size=6))
def test_an_annotation_gives_a_valid_outcome_or_is_named_in_the_error(key, value):
    try:
        outcome = outcome_of(pod("a", {key: value}), "main", ())
    except ValueError as error:
        is_sound = key in str(error)
    else:
        is_sound = 0 <= outcome.start_delay < math.inf and 0 <= outcome.exit_code <= 255
    assert is_sound
