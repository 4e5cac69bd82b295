"""Requests that Docker understands although they are untidy, or ask for more than the machine allows."""

import json
import resource
from urllib.parse import urlencode

import pytest

from tests.support.clusters import needs_node, until
from tests.support.docker.images import IMAGE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker"), pytest.mark.timeout(300)]

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
JSON = {"Content-Type": "application/json"}


def test_the_filter_of_a_prune_counts_in_a_form_too(docker):
    kept, pruned = docker.create(), docker.create(Labels={"form": "yes"})
    form = urlencode({"filters": json.dumps({"label": ["form=yes"]})}).encode()
    assert docker.ok("POST", "/containers/prune", form, headers=FORM)["ContainersDeleted"] == [pruned]
    docker.ok("DELETE", f"/containers/{kept}")


def test_a_double_slash_is_redirected_unless_it_begins_a_containers_name(docker):
    reply = docker.request("GET", "//containers/json", all="1")
    assert (reply.status, reply.headers["Location"]) == (301, "/v1.45/containers/json?all=1")
    docker.create(name="slash")
    assert docker.request("DELETE", "/containers//slash").status == 204


def test_a_body_is_read_as_go_reads_it(docker):
    body = rb'{"Image": "busybox", "Labels": {"cut": "\ud83d"}, "labels": {"b": ""}, "Cpuset": "0", "New": 1e999}}'
    container = docker.ok("POST", "/containers/create", body, headers=JSON)["Id"]
    stored = docker.inspect(container)
    assert (stored["Config"]["Labels"], stored["HostConfig"]["CpusetCpus"]) == ({"cut": "\ufffd", "b": ""}, "0")
    docker.ok("DELETE", f"/containers/{container}")


def test_without_root_a_ulimit_is_lowered_with_a_warning(rootless_docker):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    ulimits = [{"Name": "nofile", "Soft": hard + 1, "Hard": hard + 1}, {"Name": "memlock", "Soft": -1, "Hard": -1}]
    body = {"Image": IMAGE, "HostConfig": {"Ulimits": ulimits}}
    created = rootless_docker.ok("POST", "/containers/create", body)
    assert created["Warnings"][0].startswith(f"Ulimit nofile lowered to {hard}:")
    rootless_docker.ok("DELETE", f"/containers/{created['Id']}")
    assert rootless_docker.run("ulimit -Hn", HostConfig={"Ulimits": ulimits}).out == f"{hard}\n"


@pytest.mark.parametrize(("end", "expected"), [("", b"line\n"), ("0", b"line\n"), ("0.0", b""), ("00", b"")])
def test_only_a_plain_zero_sets_no_end_to_a_log(docker, end, expected):
    container = docker.start("echo line")
    docker.wait(container)
    assert docker.request("GET", f"/containers/{container}/logs", stdout=1, until=end).streams[0] == expected
    docker.ok("DELETE", f"/containers/{container}")


def test_events_until_zero_end_at_once(docker):
    reply = docker.request("GET", "/events", until="0")
    assert (reply.status, reply.body) == (200, b"")


def test_a_start_that_fails_at_a_network_keeps_the_count_of_restarts(docker):
    docker.ok("POST", "/networks/create", {"Name": "brief"})
    policy = {"Name": "on-failure", "MaximumRetryCount": 1}
    container = docker.start("exit 3", HostConfig={"NetworkMode": "brief", "RestartPolicy": policy})
    until(lambda: docker.inspect(container)["State"]["Status"] == "exited")
    docker.ok("DELETE", "/networks/brief")
    assert docker.request("POST", f"/containers/{container}/start").status == 404
    assert docker.inspect(container)["RestartCount"] == 1
    docker.ok("DELETE", f"/containers/{container}")


def test_a_discarded_list_of_limits_is_empty_and_not_null(docker):
    container = docker.create(HostConfig={"BlkioWeightDevice": [{"Path": "/dev/null", "Weight": 100}]})
    assert docker.inspect(container)["HostConfig"]["BlkioWeightDevice"] == []
    docker.ok("DELETE", f"/containers/{container}")
