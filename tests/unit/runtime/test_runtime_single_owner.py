"""Which copies of a Compose service may share data, and the refusal of the others."""

import os
from pathlib import Path

import msgspec
import pytest

from sextant._shared.cri.annotations import NEEDS_HOOKS
from sextant._shared.foundation.files.mountinfo import parse_mounts
from sextant._shared.kube.kinds.project_names import ONE_OFF_LABEL, PROJECT_LABEL
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.pods import single_owner
from sextant._systems.containers.runtime.pods.single_owner import (
    HELD_PLACES,
    SERVICE_COPY,
    ServiceCopy,
    are_rivals,
    claim_places,
)
from sextant._systems.containers.runtime.pods.state import EXITED, READY, Container, Sandbox, State
from sextant._tools.compose.labels import WORKLOAD


def copy(project="shop", home="dev-shop/shop", number=1, service="db", folder=""):
    return ServiceCopy(service, frozenset([project]), home, number, "the other", "stop it", folder)


OURS, DOCKERS, WORKLOADS = copy(), copy(home=""), copy(number=0)


@pytest.mark.parametrize(
    ("one", "other", "in_place", "after_move"),
    [
        pytest.param(OURS, DOCKERS, True, True, id="the two Composes"),
        pytest.param(OURS, WORKLOADS, True, True, id="the two forms"),
        pytest.param(DOCKERS, WORKLOADS, True, True, id="Docker's Compose and workloads"),
        pytest.param(OURS, copy(home="default/shop", number=0), True, True, id="the two forms in two namespaces"),
        pytest.param(copy("named", "", folder="shop"), WORKLOADS, True, True, id="a file with a name"),
        pytest.param(OURS, OURS, True, True, id="an interrupted replacement"),
        pytest.param(OURS, copy(number=2), False, False, id="replicas"),
        pytest.param(OURS, copy(home="", number=2), False, False, id="replicas of the two Composes"),
        pytest.param(WORKLOADS, WORKLOADS, False, False, id="replicas of a workload"),
        pytest.param(OURS, copy(home="", service="backup"), False, False, id="two services"),
        pytest.param(OURS, copy("test", "dev-test/test"), False, True, id="two project names"),
        pytest.param(WORKLOADS, copy(home="other/shop", number=0), False, True, id="two namespaces"),
    ],
)
def test_rivals(one, other, in_place, after_move):
    for new, running in ((one, other), (other, one)):
        assert are_rivals(new, running, has_moved=False) == in_place
        assert are_rivals(new, running, has_moved=True) == after_move


@pytest.fixture
def create(tmp_path):
    """A function that creates a container with one mount, as the runtime does."""
    state = State(tmp_path / "state")
    (tmp_path / "data/inner").mkdir(parents=True)

    async def create(owner, source="data", access="rw", labels=None):
        name = f"pod-{len(state.sandboxes)}"
        config = {"metadata": {"name": name, "namespace": "dev-shop"}}
        container = Container(name, name, {}, "image", 0)
        if owner == "workloads":
            config["labels"] = {PROJECT_LABEL: "shop", WORKLOAD: "db", **(labels or {})}
        else:
            config["annotations"] = {NEEDS_HOOKS: "'docker start'"}
            container.config[SERVICE_COPY] = msgspec.json.decode(msgspec.json.encode(owner))
        state.sandboxes[name] = Sandbox(name, config, 0, state=READY)
        state.containers[name] = container
        mount = {"source": str(tmp_path / source), "destination": "/data", "options": ["rbind", access]}
        await claim_places(state, container, {"mounts": [mount]})
        return container

    return create


@pytest.mark.parametrize("source", ["data", "data/inner", ".", "link"])
async def test_a_rival_is_refused_on_the_same_data_until_the_first_copy_has_ended(create, tmp_path, source):
    (tmp_path / "link").symlink_to("data")
    first = await create("workloads")
    with pytest.raises(FailedPreconditionError, match="runs on the data in /data: the pod pod-0 of the project shop"):
        await create(OURS, source)
    first.state = EXITED
    await create(OURS, source)


async def test_readers_one_offs_other_data_and_plain_containers_are_free(create, tmp_path):
    (tmp_path / "database").mkdir()
    await create(OURS)
    await create("workloads", access="ro")
    await create("workloads", "database")
    await create("workloads", labels={ONE_OFF_LABEL: "db"})
    await create(None)
    with pytest.raises(FailedPreconditionError, match="the other"):
        await create("workloads")


async def test_the_files_that_the_runtime_gives_each_pod_are_not_its_data(create, tmp_path, monkeypatch):
    (tmp_path / "home").mkdir()
    unrelated = await create(copy("blog", "dev-blog/blog"))
    unrelated.pid = os.getpid()
    ((device, data),) = unrelated.config[HELD_PLACES]
    hosts = Path(data).with_name("home") / "sextant/hosts"
    table = f"1 0 {device} {data} /data rw - ext4 disk rw\n2 0 {device} {hosts} /etc/hosts rw - ext4 disk rw\n"
    monkeypatch.setattr(single_owner, "parse_mounts", lambda _: parse_mounts(table))
    assert (await create(OURS, "home")).config[HELD_PLACES]
