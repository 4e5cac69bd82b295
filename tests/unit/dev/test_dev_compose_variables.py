"""The values of a Compose service's variables are in a Secret, and reach the process and ``why`` unchanged."""

import base64
import copy
import json

import pytest

from sextant._cluster.addons.instrumentation.distributions import DISTRIBUTIONS
from sextant._cluster.addons.instrumentation.injection import instrument
from sextant._shared.kube.kinds.compose_variables import conceal, reveal
from sextant._systems.containers.docker.model.pod import literal

VALUES = {"PASSWORD": "hunter$2 $(A) $$", "odd name": "hunter3", "NODE_OPTIONS": "--hunter$4", "EMPTY": ""}


def container_with(values):
    return {"name": "app", "env": [{"name": name, "value": literal(value)} for name, value in values.items()]}


def test_revealing_undoes_concealing():
    container = container_with(VALUES)
    data = conceal(container, VALUES, "app-compose-variables")
    assert "hunter" not in json.dumps(container)
    assert {key: base64.b64decode(value).decode() for key, value in data.items()} == {
        "PASSWORD": "hunter$2 $(A) $$",
        "1": "hunter3",
        "NODE_OPTIONS": "--hunter$4",
    }
    reveal(container, data)
    assert container == container_with(VALUES)


@pytest.mark.parametrize("distribution", DISTRIBUTIONS, ids=lambda one: one.variable)
def test_instrumentation_extends_a_concealed_variable(distribution):
    plain = container_with({distribution.variable: "hunter", "OTEL_RESOURCE_ATTRIBUTES": "team=a"})
    concealed = copy.deepcopy(plain)
    data = conceal(concealed, [entry["name"] for entry in plain["env"]], "app-compose-variables")
    assert [instrument({"spec": {}}, one, distribution) for one in (plain, concealed)] == ["", ""]
    assert "hunter" not in json.dumps(concealed)
    reveal(concealed, data)
    assert concealed == plain
