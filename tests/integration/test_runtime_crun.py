"""crun as the default OCI runtime: when it is chosen, that it confines as runc does, and that pods keep theirs."""

import os
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import orjson
import pytest

from sextant._cluster.doctor.oci_runtime import check_oci_runtime
from sextant._cluster.layout import Layout
from sextant._shared.cri.ulimits import ULIMITS
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._systems.containers.runtime import probe
from sextant._systems.containers.runtime.crun.devices import attach_filter
from sextant._systems.containers.runtime.server import RuntimeServer
from sextant._systems.containers.runtime.system.mounts import unmount
from sextant._systems.containers.runtime.tasks.monitor_link import MonitorLink
from tests.support.runtimes import Cri, CRICallError, config_for, needs_containers, runtime

pytestmark = [pytest.mark.ci, *needs_containers]

CRUN = shutil.which("crun")
needs_crun = pytest.mark.skipif(
    not CRUN or os.path.ismount("/sys/fs/cgroup/unified"), reason="needs crun, and cgroups that are not hybrid"
)
REPORT = r"""
busybox grep -E '^(Cap|NoNewPrivs|Seccomp|Uid|Gid|Groups|Umask|SigBlk)' /proc/self/status
cat /proc/self/limits /proc/self/oom_score_adj /proc/self/uid_map /proc/self/attr/current
cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/core/somaxconn /proc/sys/kernel/shmmni
ls /proc/self/fd
for path in /dev/* /proc/kcore /proc/keys /proc/timer_list; do stat -c '%n %A %t:%T' $path; done
ls /sys/firmware /proc/acpi /proc/scsi
for path in /proc/sys/kernel/hostname /proc/sysrq-trigger /sys/kernel/x /sys/fs/cgroup/pids/x /x /dev/shm/x /data/x; do
    busybox test -w $path || busybox test -w ${path%/*}; echo "writes $path: $?"
done
busybox awk '$2 !~ "^/sys/fs/cgroup" { n = split($4, all, ","); flags = ""
    for (i = 1; i <= n; i++) if (all[i] ~ /^(r[ow]|nosuid|nodev|noexec)$/) flags = flags " " all[i]
    if ($2 ~ "^/proc/") flags = $3 == "proc" ? substr(flags, 1, 3) : "masked"
    print "mount", $2, flags }' /proc/self/mounts | busybox sort
echo "writable cgroups: $(busybox grep -c ' cgroup2\? rw' /proc/self/mounts)" | busybox tr 2-9 1
busybox unshare -U true; echo "unshare: $?"
for device in "console c 5 1" "tun c 10 200" "disk b 7 0"; do
    busybox test -e /dev/kmsg && break  # a privileged container would really open them
    busybox mknod /dev/my-$device && busybox dd if=/dev/my-${device%% *} count=0 2>&1 | busybox grep -v records
    busybox rm -f /dev/my-*
done
"""
RESOURCES = {"memoryLimitInBytes": 64 << 20, "cpuQuota": 50_000, "cpuPeriod": 100_000, "oomScoreAdj": 500}
LIMIT_FILES = (
    *("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", "cpu.cfs_quota_us", "cpu.cfs_period_us", "cpu.shares"),
    *("memory.max", "memory.swap.max", "cpu.max", "pids.max"),
)
NO_LUCK = "a test container failed: failed to create task: OCI runtime create failed: no luck: unknown"
CONTEXTS = {
    "default": {},
    "restricted": {
        "runAsUser": {"value": 1001},
        "noNewPrivs": True,
        "readonlyRootfs": True,
        "capabilities": {"dropCapabilities": ["ALL"], "addCapabilities": ["NET_BIND_SERVICE"]},
        "seccomp": {"profileType": "RuntimeDefault"},
    },
    "filtered root": {"seccomp": {"profileType": "RuntimeDefault"}, "capabilities": {"addCapabilities": ["NET_ADMIN"]}},
    "user": {"runAsUser": {"value": 1001}, "supplementalGroups": [7]},
    "privileged": {"privileged": True},
}


async def sandbox_of(cri, name, handler="", **context):
    config = cri.sandbox_config(name)
    config["linux"]["securityContext"] |= context
    config["linux"]["sysctls"] = {"net.core.somaxconn": "321", "kernel.shmmni": "123"}
    return (await cri.call("RunPodSandbox", config=config, runtimeHandler=handler))["podSandboxId"]


def runtime_of(config, container):
    folders = {"runc": config.root / "runc", "crun": config.root / "handlers" / "crun"}
    (name,) = (name for name, folder in folders.items() if (folder / container).exists())
    return name


def limits_of(cri, pod, container):
    root, group = CgroupTree().root, f"{cri.group}/{pod}/{container}".lstrip("/")
    files = [file for name in LIMIT_FILES for file in (*root.glob(f"*/{group}/{name}"), *root.glob(f"{group}/{name}"))]
    return {f"{file.name}: {line}" for file in files for line in file.read_text().splitlines()}


def lines_of(report):
    """crun links ``/dev/core`` to the masked ``/proc/kcore`` even if the kernel has none.

    Under ``noNewPrivileges`` it also stacks the container's AppArmor profile on its own, which confines nothing.
    A privileged container keeps the runtime's label. On cgroup v2 crun refuses to make the console, runc to open it.
    """
    report = re.sub(r"^(crun|runc) \(unconfined\)", "unconfined", report, flags=re.MULTILINE)
    report = re.sub(r"(mknod: |dd: can't open ')/dev/my-console'?:", "console:", report)
    report = report.replace("crun//&sextant-default (mixed)", "sextant-default (enforce)")
    return {line for line in report.splitlines() if not line.startswith("/dev/core ")}


@pytest.fixture
def volume(tmp_path):
    """Return a folder on a mount whose restrictions a container must inherit."""
    folder = tmp_path / "volume"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m,ro,nosuid,nodev", "tmpfs", folder], check=True)
    yield folder
    unmount(folder)


async def confinement(cri, handler, context, volume):
    """Return what a container's first process and an exec see, and its cgroup's limits before and after an update."""
    sandbox = await sandbox_of(cri, handler, handler, privileged=context.get("privileged", False))
    command = ["sh", "-c", f"({REPORT}) > /dev/shm/part 2>&1; busybox mv /dev/shm/part /dev/shm/report; exec sleep 100"]
    linux = {"securityContext": dict(context), "resources": RESOURCES}
    container = await cri.run(
        sandbox,
        "main",
        command,
        mounts=[{"hostPath": str(volume), "containerPath": "/data"}],
        linux=linux,
        annotations={ULIMITS: "nofile=500:600"},
    )
    await cri.until(container, "busybox test -e /dev/shm/report")
    first, _, _ = await cri.exec(container, "cat", "/dev/shm/report")
    later, _, _ = await cri.exec(container, "sh", "-c", f"({REPORT}) 2>&1")
    limits = limits_of(cri, handler, container)
    await cri.call("UpdateContainerResources", containerId=container, linux={"memoryLimitInBytes": 96 << 20})
    return {
        "first process": lines_of(first),
        "exec": lines_of(later),
        "limits": limits,
        "updated limits": limits_of(cri, handler, container),
    }


@needs_crun
@pytest.mark.parametrize("context", CONTEXTS)
async def test_crun_confines_a_container_and_its_execs_as_runc_does(tmp_path, context, volume):
    async with runtime(tmp_path) as cri:
        runc, crun = [await confinement(cri, handler, CONTEXTS[context], volume) for handler in ("runc", "crun")]
    assert Path(os.devnull).stat().st_uid == 0
    assert "mount /data  ro nosuid nodev" in crun["exec"]
    assert any(re.match(r"Max open files +500 +600", line) for line in crun["exec"])
    assert any(line.endswith(f": {96 << 20}") for line in crun["updated limits"])
    for part, lines in runc.items():
        assert sorted(crun[part] - lines) == sorted(lines - crun[part]) == [], part


@needs_crun
async def test_crun_is_not_used_if_a_hardened_container_cannot_signal_its_child(tmp_path, monkeypatch):
    """A seccomp rule stands in for an AppArmor profile that crun has stacked."""
    build_spec = probe.build_spec

    def without_signals(given):
        spec = build_spec(given)
        refusal = {"names": ["kill"], "action": "SCMP_ACT_ERRNO"}
        spec["linux"]["seccomp"] = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [refusal]}
        return spec

    monkeypatch.setattr(probe, "build_spec", without_signals)
    used, findings = await chosen(tmp_path)
    assert used == "runc"
    assert "kill" in findings["crun_problem"]


@needs_crun
async def test_a_process_that_cannot_start_is_reported_in_runcs_words(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "folder").mkdir()
    on_folder = [{"hostPath": str(tmp_path / "file"), "containerPath": "/etc"}]
    nested = [
        {"hostPath": str(tmp_path / "folder"), "containerPath": "/outer", "readonly": True},
        {"hostPath": str(tmp_path / "folder"), "containerPath": "/outer/inner"},
    ]
    programs = {
        "nope": 'exec: "nope": executable file not found in \\$PATH',
        "/no/pe": 'exec: "/no/pe": stat /no/pe: no such file or directory',
        "/etc/passwd": 'exec: "/etc/passwd": permission denied',
        "/etc": 'exec: "/etc": (permission denied|is a directory)',
        "/etc/passwd/x": 'exec: "/etc/passwd/x": stat /etc/passwd/x: not a directory',
    }
    async with runtime(tmp_path) as cri:
        for handler in ("runc", "crun"):
            sandbox = await sandbox_of(cri, handler, handler)
            main = await cri.run(sandbox, "main", ["sleep", "100"])
            for number, (program, message) in enumerate(programs.items()):
                with pytest.raises(CRICallError, match=message):
                    await cri.run(sandbox, f"bad-{number}", [program])
                with pytest.raises(CRICallError, match=message):
                    await cri.exec(main, program)
            with pytest.raises(CRICallError, match=r'error mounting ".*/file" to rootfs at "/etc": .*not a directory'):
                await cri.run(sandbox, "on-folder", ["true"], mounts=on_folder)
            with pytest.raises(CRICallError, match=r"(error mounting|mountpoint).*(mkdir|open).*read-only file system"):
                await cri.run(sandbox, "nested", ["true"], mounts=nested)


def test_the_filter_for_cgroup_v2_denies_only_the_console(tmp_path):
    roots = [
        root for root in (CgroupTree().root, CgroupTree().root / "unified") if (root / "cgroup.controllers").exists()
    ]
    if not roots:
        pytest.skip("no cgroup v2 hierarchy is mounted")
    group = roots[0] / f"sextant-test-{os.getpid()}"
    group.mkdir()
    try:
        attach_filter(group)
        nodes = "for device in 'c 5 1' 'c 5 0' 'c 1 1' 'b 5 1'; do mknod node $device; echo $?; rm -f node; done"
        script = f"echo $$ > {group}/cgroup.procs; {nodes}"
        done = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True)
    finally:
        group.rmdir()
    assert done.stdout.split() == ["1", "0", "0", "0"]


@pytest.fixture
def crun(tmp_path, monkeypatch):
    """Return the only path at which the runtime can find crun. Nothing is there yet."""
    folder = tmp_path / "bin"
    folder.mkdir()
    for directory in map(Path, reversed(os.environ["PATH"].split(os.pathsep))):
        for program in directory.glob("*"):
            (folder / program.name).unlink(missing_ok=True)
            (folder / program.name).symlink_to(program)
    (folder / "crun").unlink(missing_ok=True)
    monkeypatch.setenv("PATH", str(folder))
    return folder / "crun"


@needs_crun
async def test_a_pod_keeps_its_runtime_when_crun_is_installed_and_removed(tmp_path, crun):
    config = config_for(tmp_path)
    async with runtime(tmp_path, config) as cri:
        group = cri.group

    async def start(name):
        sandbox = await sandbox_of(cri, name)
        return sandbox, await cri.run(sandbox, "main", ["sleep", "100"])

    def node():
        return running({"runtime": RuntimeServer(config, SystemClock())})

    try:
        async with node():
            cri = Cri(config.socket_path, group)
            old_sandbox, old = await start("old")
        crun.symlink_to(CRUN)
        async with node():
            new_sandbox, new = await start("new")
            second = await cri.run(old_sandbox, "second", ["sleep", "100"])
            assert [runtime_of(config, one) for one in (old, second, new)] == ["runc", "runc", "crun"]
        async with node():
            assert [(await cri.exec(one, "echo", "here"))[0] for one in (old, new)] == ["here\n"] * 2
            crun.unlink()
            assert runtime_of(config, (await start("after"))[1]) == "runc"
            with pytest.raises(CRICallError, match="was created by crun, which is not available any more"):
                await cri.exec(new, "true")
        async with node():
            assert (await cri.status(new))["state"] == "CONTAINER_RUNNING"
            with pytest.raises(CRICallError, match="is not running"):
                await cri.create(new_sandbox, "second", ["true"])
            status = await cri.call("PodSandboxStatus", podSandboxId=new_sandbox)
            assert status["status"]["state"] == "SANDBOX_NOTREADY"
            await cri.call("RemovePodSandbox", podSandboxId=new_sandbox)
            assert not CgroupTree().exists(f"{group}/new/{new}")
    finally:
        await cri.http.close()
        async with runtime(tmp_path, config):
            pass  # its end stops and removes everything


@pytest.mark.parametrize("is_earlier_monitor", [False, True])
async def test_an_exec_works_with_the_monitor_of_any_release(tmp_path, crun, monkeypatch, is_earlier_monitor):
    """A pod's monitor outlasts an upgrade. runc stands in for crun, so that this runs with any cgroups."""
    crun.symlink_to(shutil.which("runc"))
    send = MonitorLink.open

    async def send_known_fields(link, operation, fds=(), **fields):
        if operation == "exec" and is_earlier_monitor:
            fields = {name: fields[name] for name in ("id", "argv", "pidFile")}
        return await send(link, operation, fds, **fields)

    monkeypatch.setattr(MonitorLink, "open", send_known_fields)
    async with runtime(tmp_path) as cri:
        container = await cri.run(await sandbox_of(cri, "pod", "crun"), "main", ["sleep", "100"])
        assert (await cri.exec(container, "echo", "here"))[0] == "here\n"


async def chosen(tmp_path, **settings):
    """Return the runtime of a new pod, and the runtime's findings."""
    config = replace(config_for(tmp_path), **settings)
    async with runtime(tmp_path, config) as cri:
        container = await cri.run(await cri.sandbox("pod"), "main", ["sleep", "100"])
        return runtime_of(config, container), orjson.loads((await cri.call("Status", verbose=True))["info"]["sextant"])


@needs_crun
@pytest.mark.parametrize(
    ("settings", "name"),
    [({}, "crun"), ({"prefers_crun": False}, "runc"), ({"runc": shutil.which("runc")}, "runc")],
)
async def test_crun_is_the_default_unless_the_configuration_names_another(tmp_path, settings, name):
    used, findings = await chosen(tmp_path, **settings)
    assert used == findings["oci_runtime"] == name


def install_broken(crun):
    crun.write_text('#!/bin/sh\n[ "$1" = --version ] && echo crun version 1.20 && exit\necho no luck >&2\nexit 1\n')
    crun.chmod(0o755)


async def test_a_crun_that_cannot_run_a_container_is_not_used(tmp_path, crun):
    install_broken(crun)
    used, findings = await chosen(tmp_path)
    assert (used, findings["crun_problem"]) == ("runc", NO_LUCK)


@needs_crun
@pytest.mark.parametrize(
    ("verb", "answer", "problem"),
    [
        ("update", "echo refused >&2; exit 1", "update: refused"),
        ("update", "exit 0", "has not changed its memory limit"),
        ("exec", "echo refused >&2; exit 1", "exec failed: refused"),
        ("pause", "echo refused >&2; exit 1", "pause failed: refused"),
    ],
)
async def test_a_crun_that_fails_at_a_later_step_is_not_used(tmp_path, crun, verb, answer, problem):
    crun.write_text(f'#!/bin/sh\ncase " $* " in *" {verb} "*) {answer} ;; esac\nexec {CRUN} "$@"\n')
    crun.chmod(0o755)
    used, findings = await chosen(tmp_path)
    assert used == "runc"
    assert problem in findings["crun_problem"]
    assert list(config_for(tmp_path).root.glob("probe-crun/[!.]*")) == []


def doctor_says(tmp_path):
    (finding,) = check_oci_runtime(Layout(tmp_path))
    return finding.value


def test_doctor_says_why_crun_is_not_used(tmp_path, crun):
    assert doctor_says(tmp_path).startswith("runc; crun would start processes faster")
    install_broken(crun)
    assert doctor_says(tmp_path) == f"runc; crun is not used: {NO_LUCK}"
    runc = '[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]\nBinaryName = "runc"'
    (tmp_path / "runtime.toml").write_text(f"version = 2\n{runc}")
    assert doctor_says(tmp_path) == "runc; crun is not used: the configuration chooses runc"


@needs_crun
def test_doctor_names_crun(tmp_path):
    assert re.fullmatch(r"crun \d\S+, tried( without AppArmor)?", doctor_says(tmp_path))
