"""Containers through the CRI boundary, for real."""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from tests.support.runtimes import IMAGE, Cri, CRICallError, needs_containers, runtime
from tests.support.waits import until

pytestmark = [pytest.mark.ci, *needs_containers]


@pytest.fixture
async def cri(tmp_path: Path) -> AsyncIterator[Cri]:
    async with runtime(tmp_path) as client:
        yield client


async def test_a_container_runs_logs_and_ends_with_its_code(cri: Cri, tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    sandbox = await cri.sandbox("p", logDirectory=str(logs))
    script = "echo out; echo err >&2; printf tail; exit 7"
    container = await cri.run(sandbox, "c", ["sh", "-c", script], logPath="c/0.log")
    status = await cri.finished(container)
    assert (status["exitCode"], status["reason"]) == (7, "Error")
    assert status["startedAt"] <= status["finishedAt"]
    lines = (logs / "c" / "0.log").read_text().splitlines()
    stamp = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z"
    assert all(re.match(rf"{stamp} (stdout|stderr) [FP] ", line) for line in lines)
    assert sorted(line.split(" ", 1)[1] for line in lines) == ["stderr F err", "stdout F out", "stdout P tail"]


async def test_the_image_decides_env_directory_and_layers(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    container = await cri.run(sandbox, "c", ["sleep", "60"], envs=[{"key": "MINE", "value": "yes"}])
    out, _, code = await cri.exec(
        container, "sh", "-c", "echo $FROM $MINE $HOSTNAME; hostname; echo $PWD; ls /data; cat /data/kept"
    )
    assert code == 0
    assert out.splitlines() == ["image yes p", "p", "/tmp", "kept", "upper"]


async def test_users_groups_capabilities_and_read_only_root(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    context = {"runAsUsername": "web", "supplementalGroups": [77], "readonlyRootfs": True, "noNewPrivs": True}
    container = await cri.run(sandbox, "c", ["sleep", "60"], linux={"securityContext": context})
    out, err, _ = await cri.exec(
        container, "sh", "-c", "id; grep -E 'CapEff|NoNewPrivs' /proc/self/status; echo x > /f"
    )
    assert "uid=1001(web) gid=1002(web) groups=77,1002(web),1003(extra)" in out.replace(
        "groups=1002(web),77,1003(extra)", "groups=77,1002(web),1003(extra)"
    )
    assert "CapEff:\t0000000000000000" in out
    assert "NoNewPrivs:\t1" in out
    assert "Read-only file system" in err
    assert (await cri.status(container))["user"]["linux"]["uid"] == 1001


async def test_memory_limit_kills_and_is_told_apart_from_a_plain_kill(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    limits = {"resources": {"memoryLimitInBytes": 16 << 20}}
    eater = await cri.run(sandbox, "eater", ["tail", "/dev/zero"], linux=dict(limits))
    status = await cri.finished(eater)
    assert (status["exitCode"], status["reason"]) == (137, "OOMKilled")
    sleeper = await cri.run(sandbox, "sleeper", ["sleep", "60"], linux=dict(limits))
    await cri.call("StopContainer", containerId=sleeper, timeout=0)
    status = await cri.finished(sleeper)
    assert (status["exitCode"], status["reason"]) == (137, "Error")


async def test_a_child_killed_for_memory_is_named_whatever_the_exit_code(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    limits = {"resources": {"memoryLimitInBytes": 16 << 20}}
    # Without the group rule only the greedy child dies, and its shell decides how the container ends.
    parent = await cri.run(sandbox, "parent", ["sh", "-c", "tail /dev/zero; exit 3"], linux=limits)
    status = await cri.finished(parent)
    assert status["reason"] == "OOMKilled"
    assert status["exitCode"] in (3, 137)


async def test_a_failing_start_is_reported_and_kept_as_status(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    container = await cri.create(sandbox, "c", ["no-such-program"])
    with pytest.raises(CRICallError, match="executable file not found"):
        await cri.call("StartContainer", containerId=container)
    status = await cri.status(container)
    assert (status["state"], status["exitCode"], status["reason"]) == ("CONTAINER_EXITED", 128, "StartError")
    with pytest.raises(CRICallError) as caught:
        await cri.call("StartContainer", containerId=container)
    assert caught.value.code == "FailedPrecondition"


async def test_exec_codes_timeouts_and_large_output(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    container = await cri.run(sandbox, "c", ["sleep", "60"])
    assert await cri.exec(container, "sh", "-c", "echo a; echo b >&2; exit 42") == ("a\n", "b\n", 42)
    with pytest.raises(CRICallError) as caught:
        await cri.exec(container, "sleep", "33", timeout=1)
    assert caught.value.code == "DeadlineExceeded"
    out, _, _ = await cri.exec(container, "sh", "-c", "sleep 0.1; ps 2>/dev/null || ls -d /proc/[0-9]*")
    assert "sleep 33" not in out
    out, _, _ = await cri.exec(container, "dd", "if=/dev/zero", "bs=1M", "count=3")
    assert len(out) == 3 << 20
    out, _, code = await cri.exec(container, "sh", "-c", "sleep 30 & echo left")
    assert (out, code) == ("left\n", 0)


async def test_graceful_stop_runs_the_trap_and_a_deaf_one_is_killed(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    polite = await cri.run(sandbox, "polite", ["sh", "-c", "trap 'exit 5' TERM; : >/tmp/trapped; sleep 100 & wait"])
    await cri.until(polite, "test -e /tmp/trapped")
    await cri.call("StopContainer", containerId=polite, timeout=10)
    assert (await cri.status(polite))["exitCode"] == 5
    deaf = await cri.run(sandbox, "deaf", ["sleep", "100"])  # process 1 ignores SIGTERM by default
    await cri.running(deaf, "sleep 100", pid="1")  # runc's own, before it, does not
    started = SystemClock().monotonic()
    await cri.call("StopContainer", containerId=deaf, timeout=1)
    assert 0.9 < SystemClock().monotonic() - started < 30  # by itself it would end after 100
    assert (await cri.status(deaf))["exitCode"] == 137


async def test_stop_and_remove_may_be_repeated_and_unknown_ids_are_fine(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    container = await cri.run(sandbox, "c", ["sleep", "60"])
    for _ in range(2):
        await cri.call("StopContainer", containerId=container)
    for _ in range(2):
        await cri.call("RemoveContainer", containerId=container)
    for method in ("StopPodSandbox", "StopPodSandbox", "RemovePodSandbox", "RemovePodSandbox"):
        await cri.call(method, podSandboxId=sandbox)
    with pytest.raises(CRICallError) as caught:
        await cri.status(container)
    assert (caught.value.status, caught.value.code) == (404, "NotFound")
    assert await cri.call("ListPodSandbox") == {"items": []}


async def test_a_removed_sandbox_leaves_nothing(cri: Cri, tmp_path: Path) -> None:
    sandbox = await cri.sandbox("p")
    await cri.run(sandbox, "c", ["sleep", "60"])
    assert str(tmp_path) in Path("/proc/self/mountinfo").read_text()
    await cri.call("RemovePodSandbox", podSandboxId=sandbox)
    assert str(tmp_path) not in Path("/proc/self/mountinfo").read_text()
    assert not list((tmp_path / "runtime" / "sandboxes").iterdir())
    assert not list((tmp_path / "runtime" / "containers").iterdir())
    assert not Path("/sys/class/net", f"veth{sandbox[:11]}").exists()
    addresses = [path for path in (tmp_path / "runtime" / "network").rglob("*") if path.is_file()]
    assert addresses == []


async def test_pods_reach_each_other_and_share_localhost_inside(cri: Cri) -> None:
    first, second = await cri.sandbox("a"), await cri.sandbox("b")
    server = ["sh", "-c", "while true; do echo pong | nc -l -p 7000; done"]
    await cri.run(first, "server", server)
    beside = await cri.run(first, "beside", ["sleep", "60"])
    other = await cri.run(second, "client", ["sleep", "60"])
    address = (await cri.call("PodSandboxStatus", podSandboxId=first))["status"]["network"]["ip"]
    await cri.listening(beside, 7000)
    assert (await cri.exec(beside, "sh", "-c", "nc 127.0.0.1 7000 </dev/null"))[0] == "pong\n"
    await cri.listening(beside, 7000)
    assert (await cri.exec(other, "sh", "-c", f"nc {address} 7000 </dev/null"))[0] == "pong\n"
    resolved = await cri.exec(beside, "cat", "/etc/hosts")
    assert f"{address}\ta" in resolved[0]


async def test_a_shared_pid_namespace_shows_the_other_container(cri: Cri) -> None:
    shared = {"securityContext": {"namespaceOptions": {"pid": "POD"}}}
    config = cri.sandbox_config("p")
    config["linux"]["securityContext"]["namespaceOptions"]["pid"] = "POD"
    sandbox = (await cri.call("RunPodSandbox", config=config))["podSandboxId"]
    first = await cri.run(sandbox, "a", ["sleep", "1234"], linux=shared)
    second = await cri.run(sandbox, "b", ["sleep", "60"], linux=shared)
    out, _, _ = await cri.exec(second, "sh", "-c", "cat /proc/[0-9]*/cmdline | tr '\\0' ' '; true")
    assert "sleep1234" in out.replace(" ", "").replace("\0", "")
    await cri.call("StopContainer", containerId=first, timeout=0)
    assert (await cri.status(first))["exitCode"] == 137


async def test_mounts_tty_and_host_network(cri: Cri, tmp_path: Path) -> None:
    (tmp_path / "given").mkdir()
    (tmp_path / "given" / "file").write_text("content\n")
    options = {"namespaceOptions": {"network": "NODE", "pid": "CONTAINER"}}
    config = {**cri.sandbox_config("p"), "linux": {"cgroupParent": f"{cri.group}/p", "securityContext": options}}
    sandbox = (await cri.call("RunPodSandbox", config=config))["podSandboxId"]
    mounts = [{"hostPath": str(tmp_path / "given"), "containerPath": "/given", "readonly": True}]
    container = await cri.run(
        sandbox, "c", ["sleep", "60"], mounts=mounts, tty=True, linux={"securityContext": options}
    )
    out, err, _ = await cri.exec(
        container, "sh", "-c", "cat /given/file; readlink /proc/self/ns/net; echo x > /given/new"
    )
    assert out.split() == ["content", os.readlink("/proc/self/ns/net")]  # noqa: PTH115 - not a path
    assert "Read-only file system" in err


async def test_an_image_is_mounted_as_a_volume(cri: Cri, tmp_path: Path) -> None:
    def volume(target: str, part: str = "", **fields: object) -> dict[str, object]:
        return {"containerPath": target, "readonly": True, "image": {"image": IMAGE}, "imageSubPath": part, **fields}

    sandbox = await cri.sandbox("p")
    container = await cri.run(sandbox, "c", ["sleep", "60"], mounts=[volume("/all"), volume("/part", "data")])
    out, err, _ = await cri.exec(container, "sh", "-c", "cat /all/data/kept; ls /part; echo x > /part/new")
    assert out.splitlines() == ["upper", "kept"]
    assert "Read-only file system" in err
    with pytest.raises(CRICallError, match=r"ImageVolumeMountFailed: .*'/x' .*nowhere"):
        await cri.create(sandbox, "missing", ["true"], mounts=[volume("/x", "nowhere")])
    with pytest.raises(CRICallError, match="readonly must be true"):
        await cri.create(sandbox, "writable", ["true"], mounts=[volume("/x", readonly=False)])
    await cri.call("RemoveContainer", containerId=container)
    mounted = Path("/proc/self/mountinfo").read_text().splitlines()
    assert [line for line in mounted if f"{tmp_path}/" in line and "/snapshots/" in line] == []


@pytest.mark.long
async def test_many_pods_start_side_by_side(cri: Cri) -> None:
    async def pod(number: int) -> str:
        sandbox = await cri.sandbox(f"p{number}")
        container = await cri.run(sandbox, "c", ["sh", "-c", f"exit {number}"])
        assert (await cri.finished(container, 30))["exitCode"] == number
        return (await cri.call("PodSandboxStatus", podSandboxId=sandbox))["status"]["network"]["ip"]

    addresses = await asyncio.gather(*(pod(number) for number in range(12)))
    assert len(set(addresses)) == 12


async def test_lists_filter_and_names_are_reserved(cri: Cri) -> None:
    sandbox = await cri.sandbox("p", labels={"app": "x"})
    container = await cri.create(sandbox, "c", ["true"], labels={"role": "y"})
    for given, count in (
        ({"labelSelector": {"role": "y"}}, 1),
        ({"labelSelector": {"role": "z"}}, 0),
        ({"podSandboxId": sandbox}, 1),
        ({"state": {"state": "CONTAINER_RUNNING"}}, 0),
        ({"id": container[:12]}, 1),
    ):
        listed = await cri.call("ListContainers", filter=given)
        assert len(listed["containers"]) == count, given
    assert len((await cri.call("ListPodSandbox", filter={"labelSelector": {"app": "x"}}))["items"]) == 1
    with pytest.raises(CRICallError) as caught:
        await cri.sandbox("p")
    assert caught.value.code == "AlreadyExists"


async def test_resources_stats_and_updates(cri: Cri) -> None:
    sandbox = await cri.sandbox("p")
    resources = {"memoryLimitInBytes": 64 << 20, "cpuShares": 204, "cpuQuota": 20000, "cpuPeriod": 100000}
    container = await cri.run(sandbox, "c", ["sleep", "60"], linux={"resources": resources})
    stats = (await cri.call("ContainerStats", containerId=container))["stats"]
    assert stats["memory"]["workingSetBytes"]["value"] > 0
    assert stats["memory"]["availableBytes"]["value"] < 64 << 20
    await cri.call("UpdateContainerResources", containerId=container, linux={"memoryLimitInBytes": 32 << 20})
    stats = (await cri.call("ContainerStats", containerId=container))["stats"]
    assert stats["memory"]["availableBytes"]["value"] < 32 << 20
    pods = (await cri.call("ListPodSandboxStats"))["stats"]
    assert pods[0]["linux"]["process"]["processCount"]["value"] == 1
    assert pods[0]["linux"]["network"]["defaultInterface"]["name"] == "eth0"


async def test_a_log_that_cannot_be_reopened_says_so_and_goes_on(cri: Cri, tmp_path: Path) -> None:
    sandbox = await cri.sandbox("p", logDirectory=str(tmp_path / "logs"))
    script = "until test -e /tmp/go; do sleep 0.02; done; echo kept; sleep 600"
    container = await cri.run(sandbox, "c", ["sh", "-c", script], logPath="c.log")
    log = tmp_path / "logs" / "c.log"
    aside = log.rename(log.with_suffix(".0"))
    log.mkdir()
    with pytest.raises(CRICallError, match=r"failed to reopen the log .* Is a directory"):
        await cri.call("ReopenContainerLog", containerId=container)
    await cri.exec(container, "sh", "-c", ": >/tmp/go")
    await until(lambda: aside.read_text().endswith(" F kept\n"))


async def test_log_rotation_loses_no_line(cri: Cri, tmp_path: Path) -> None:
    sandbox = await cri.sandbox("p", logDirectory=str(tmp_path / "logs"))
    script = "i=0; while [ $i -lt 3000 ]; do echo $i; i=$((i+1)); done"
    container = await cri.run(sandbox, "c", ["sh", "-c", f"sleep 0.2; {script}; sleep 60"], logPath="c.log")
    log = tmp_path / "logs" / "c.log"
    for number in range(3):
        await SystemClock().sleep(0.1)
        log.rename(log.with_suffix(f".{number}"))
        await cri.call("ReopenContainerLog", containerId=container)
    await until(lambda: any(one.read_text().endswith(" 2999\n") for one in log.parent.iterdir()))
    lines = [
        line.split(" ")[3]
        for name in (".0", ".1", ".2", ".log")
        for line in log.with_suffix(name).read_text().splitlines()
    ]
    assert lines == [str(number) for number in range(3000)]


async def test_images_are_found_by_every_reference_and_removed_by_one(cri: Cri) -> None:
    listed = (await cri.call("ListImages", "Image"))["images"]
    image = listed[0]
    for reference in (IMAGE, image["id"], image["id"].removeprefix("sha256:")[:12], image["repoDigests"][0]):
        assert (await cri.call("ImageStatus", "Image", image={"image": reference}))["image"]["id"] == image["id"]
    assert (await cri.call("ImageStatus", "Image", image={"image": "test.local/other"})) == {}
    assert (await cri.call("ImageFsInfo", "Image"))["imageFilesystems"][0]["usedBytes"]["value"] > 1 << 20
    await cri.call("RemoveImage", "Image", image={"image": IMAGE})
    assert (await cri.call("ListImages", "Image")) == {"images": []}
    assert (await cri.call("ImageFsInfo", "Image"))["imageFilesystems"][0]["usedBytes"]["value"] == 0


async def test_events_tell_what_happens(cri: Cri, caplog: pytest.LogCaptureFixture) -> None:
    stream = await cri.http.stream(
        "POST", "/runtime.v1.RuntimeService/GetContainerEvents", body=b"{}", timeout_seconds=5
    )
    sandbox = await cri.sandbox("p")
    container = await cri.run(sandbox, "c", ["true"])
    await cri.finished(container)
    await cri.call("RemovePodSandbox", podSandboxId=sandbox)
    seen: list[tuple[str, bool]] = []
    text = b""
    while (sandbox, "CONTAINER_DELETED_EVENT") not in seen:
        text += await asyncio.wait_for(stream.read(), 5)
        *lines, text = text.split(b"\n")
        seen += [(event["containerId"], event["containerEventType"]) for event in map(orjson.loads, lines)]
    await stream.close()
    once = [f"CONTAINER_{word}_EVENT" for word in ("CREATED", "STARTED", "STOPPED", "DELETED")]
    assert [kind for key, kind in seen if key == container] == once
    assert [kind for key, kind in seen if key == sandbox] == once
    assert "has died" not in caplog.text
