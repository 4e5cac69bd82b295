"""The fast path for simple YAML agrees with the full parser, or declines."""

from itertools import product

import pytest

from sextant.foundation import yamlio
from sextant.foundation.yamlsubset import try_load

KUBECONFIG = b"""apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: LS0t+/Cg==
    server: https://[::1]:6443
  name: arn:aws:eks:eu-west-1:1:cluster/shop
current-context: ""
preferences: {}
users:
  - name: admin@shop
    user:
      exec:
        args:
        - --region
        - "1"
        command: /usr/bin/aws
        env: null
        provideClusterInfo: false
"""


def count_agreements(texts):
    accepted = [(text, document) for text in texts if (document := try_load(text.encode())) is not None]
    for text, document in accepted:
        assert repr(document) == repr(yamlio.load(text)), text
    return len(accepted)


def test_a_usual_kubeconfig_needs_no_full_parser():
    assert try_load(KUBECONFIG) == yamlio.load(KUBECONFIG)


def test_every_nesting_of_three_lines_agrees():
    entries = ("a:", "b:", "a: 1", "c: {}", "- ", "- x", "- a:", "- b: x", "x")
    lines = [" " * column + entry for column in range(4) for entry in entries]
    assert count_agreements(map("\n".join, product(lines, repeat=3))) > 1000


@pytest.mark.parametrize("line", ["a: %s", "- %s", "%s: a", "a%s"])
def test_every_scalar_of_three_characters_agrees(line):
    characters = ["", *"an01_-.:/#,\"'\\{}[]&*!|~ \t\r\x85"]
    assert count_agreements(line % "".join(scalar) for scalar in product(characters, repeat=3)) > 10


@pytest.mark.parametrize("text", [b"", b"a: 1\na: 2", b"a: b\n  c", b"a: b # c", b"a: 1\n---\nb: 2", b"on: 1", b"\xff"])
def test_anything_else_is_declined(text):
    assert try_load(text) is None
