"""The engine's pods among the node's others, and the rules for a project's files."""

import asyncio
import contextlib
import random
import signal
from types import SimpleNamespace

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.kinds.containers import SCHEDULER
from sextant._systems.containers.docker.container import Container, State
from sextant._systems.containers.docker.containers.launch import Launch
from sextant._systems.containers.docker.containers.supervisor import Supervisor
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.model.config import parse_create
from sextant._systems.containers.docker.store.service import Run
from sextant._systems.containers.docker.volumes import host_paths
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.pods.owners import swapping_map
from sextant._systems.containers.runtime.pods.state import RUNNING
from sextant._systems.containers.runtime.spec.shared_folders import FOREIGN_IDS, restrict
from sextant._systems.kubernetes.node.eviction.ranking import pressure_rejection, rank
from sextant._systems.kubernetes.node.thresholds import STORAGE


def container():
    return Container("1", "web", 0, "", {}, {"RestartPolicy": {"Name": "no"}}, state=State("running"), pod_uid="own")


@pytest.mark.parametrize("extension", ['{"Project": "a"}', '{"Project": "a", "Namespace": "../b"}'])
def test_an_extension_needs_a_valid_namespace(extension):
    with pytest.raises(InvalidParameterError, match="Namespace"):
        parse_create(f'{{"Image": "x", "Sextant": {extension}}}'.encode(), (1, 45))


def test_a_full_disk_neither_evicts_nor_rejects_a_container():
    own, other = (
        {"metadata": {"uid": name}, "spec": {"schedulerName": name, "containers": []}}
        for name in (SCHEDULER, "default-scheduler")
    )
    assert rank([own, other], STORAGE, {}) == [other]
    assert pressure_rejection(own, ["DiskPressure"]) is None
    assert pressure_rejection(other, ["DiskPressure"])


async def test_the_hooks_refuse_a_namesake_of_their_pod():
    launch = Launch(None, container(), Run())
    launch.started()
    await launch.admit(SimpleNamespace(metadata={"uid": "own"}))
    with pytest.raises(FailedPreconditionError):
        await launch.admit(SimpleNamespace(metadata={"uid": "copy"}))


@pytest.mark.parametrize("verb", ["stop", "kill"])
async def test_a_container_that_never_exits_fails_the_request(verb):
    async def ignore(*_):
        pass

    clock = VirtualClock()
    runtime = SimpleNamespace(kill=ignore, send_signal=ignore)
    daemon = SimpleNamespace(clock=clock, shield=lambda work: work, pods=SimpleNamespace(containers=runtime))
    store = SimpleNamespace(
        runs={"1": Run(task=SimpleNamespace(state=RUNNING))},
        lock=contextlib.nullcontext,
        wait=lambda *_: asyncio.Future(),
        emit=lambda *_, **__: None,
    )
    supervisor = Supervisor(SimpleNamespace(daemon=daemon, store=store))
    work = supervisor.stop(container(), "", 0) if verb == "stop" else supervisor.kill(container(), signal.SIGKILL)
    request = asyncio.create_task(work)
    for _ in range(10):
        await clock.advance(10)
    assert request.done()
    with pytest.raises(DockerError, match="did not receive an exit event"):
        await request


def test_an_open_source_stays_what_it_was_and_a_swapped_one_is_refused(tmp_path):
    source = tmp_path.resolve() / "a/b"
    with host_paths.opened(source, creates=True) as path:
        source.parent.rename(tmp_path / "old")
        (tmp_path / "other/b").mkdir(parents=True)
        source.parent.symlink_to("other")
        assert path.samefile(tmp_path / "old/b")
    with pytest.raises(DockerError, match="has become a symbolic link"), host_paths.opened(source):
        pass


def test_a_swapping_map_has_each_id_once_on_both_sides_and_fits_the_kernel():
    choices = random.Random(1)
    for _ in range(200):
        owner, user = choices.choices([0, 1, 33, 1000], k=2)
        stored = [
            choices.choice([0, FOREIGN_IDS.start]) + choices.choice([0, 1, 33, choices.randrange(65536)])
            for _ in range(choices.choice([1, 3, 400]))
        ]
        text = swapping_map(owner, user, stored)
        ranges = [tuple(map(int, line.split())) for line in text.splitlines()]
        assert len(text) < 4096
        for side in (0, 1):
            end = 0
            for start, length in sorted((one[side], one[2]) for one in ranges):
                assert start == end
                end += length
            assert end == (1 << 32) - 1


@pytest.mark.parametrize(("version", "is_hidden"), [("1.1.5+ds1", True), ("1.3.3-0ubuntu1", False), ("1.3.4", True)])
def test_openat2_is_left_to_a_runc_that_needs_it(version, is_hidden):
    spec = {"process": {"capabilities": {"bounding": []}}, "linux": {}}
    restrict(spec, has_seccomp=True, runtime_version=version)
    assert any("openat2" in rule["names"] for rule in spec["linux"]["seccomp"]["syscalls"]) == is_hidden
