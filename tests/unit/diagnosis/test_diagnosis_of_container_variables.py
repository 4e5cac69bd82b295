"""``why`` takes the variables of Docker's containers from their records, and judges none that it cannot read."""

import json

import pytest

from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, SCHEDULER, STATE_ANNOTATION, state_of
from sextant._shared.kube.kinds.docker_annotations import HIDDEN_VALUE
from sextant._systems.containers.docker.model.pod import describe_process, pod_template
from sextant._tools.diagnosis.apps import apps
from sextant._tools.diagnosis.container_variables import hides_values, reveal
from tests.unit.diagnosis.test_diagnosis_rules import app, snapshot


@pytest.mark.parametrize(
    ("value", "records", "expected"),
    [
        (HIDDEN_VALUE, {"abc": {"Env": ["HOST=db"]}}, {"HOST": "db"}),
        (HIDDEN_VALUE, {"other": {"Env": ["HOST=db"]}}, {}),
        ("of-an-earlier-release", {}, {"HOST": "of-an-earlier-release"}),
    ],
)
def test_a_value_is_known_or_counts_as_hidden(value, records, expected):
    objects = app(env=[{"name": "HOST", "value": value}])
    pod = objects[1]
    pod["spec"]["schedulerName"] = SCHEDULER
    pod["metadata"]["labels"][CONTAINER_LABEL] = "abc"
    reveal([pod], records)
    (found,) = apps(snapshot(objects))
    assert (found.variables, found.has_hidden_variables) == (expected, not expected)


@pytest.mark.parametrize(
    ("config", "program"),
    [
        ({"Entrypoint": ["redis-server", "--requirepass"], "Cmd": ["s3cret$"]}, "redis-server"),
        ({"Entrypoint": ["/login"], "Cmd": ["s3cret"]}, "/login"),
        ({"Entrypoint": [""], "Cmd": ["login", "s3cret"]}, "login"),
        ({"Cmd": ["login s3cret"]}, HIDDEN_VALUE),
        ({"Cmd": ["PW=s3cret", "login"]}, HIDDEN_VALUE),
    ],
)
def test_a_pod_hides_the_arguments_and_the_record_gives_them_back(config, program):
    pod = pod_template(config, {"NetworkMode": "bridge"}, name="a", image="x")
    [shown] = pod["spec"]["containers"]
    assert ("s3cret" in json.dumps(pod), (shown.get("command") or shown["args"])[0]) == (False, program)
    state = {"name": "a", "status": "running", "healthCheck": ["/bin/sh", "-c", HIDDEN_VALUE]}
    pod["spec"]["schedulerName"] = SCHEDULER
    pod["metadata"] = {"labels": {CONTAINER_LABEL: "abc"}, "annotations": {STATE_ANNOTATION: json.dumps(state)}}
    assert hides_values(pod)
    reveal([pod], {"abc": config | {"Healthcheck": {"Test": ["CMD-SHELL", "ping s3cret"]}}})
    describe_process(plain := {"metadata": {}, "spec": {"containers": [{"name": "a", "image": "x"}]}}, config)
    assert [shown] == plain["spec"]["containers"]
    assert state_of(pod).health_check == ["/bin/sh", "-c", "ping s3cret"]
