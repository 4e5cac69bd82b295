"""A Compose service gets every mount that it names or does not start, and has time to stop."""

import os
import stat
from types import SimpleNamespace

import pytest

from sextant._tools.project.compose_file.loading import load_model
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sync import supervisor
from sextant._tools.project.workloads.requirements import require_demands
from sextant._tools.project.workloads.translation import translate_model
from tests.unit.dev import test_dev_compose_keys, test_dev_supervisor

project, sandbox = test_dev_compose_keys.project, test_dev_supervisor.sandbox
VOLUMES = """\
configs: {data: {content: x}}
volumes:
  plain:
  bound: {driver_opts: {type: none, o: bind, device: /srv/outside}}
  share: {driver_opts: {type: nfs, o: addr=nas.test, device: ':/export'}}
  plugin: {driver: rclone}
  memory: {driver_opts: {type: tmpfs, device: tmpfs}}
"""


def check(project, keys, **options):
    project.read(f"a: {{image: x, {keys}}}", VOLUMES, **options)
    require_demands(project.translation, project.objects, is_local=True)


@pytest.mark.parametrize(
    ("keys", "advice"),
    [
        ("volumes: ['../outside:/data:rw']", "--allow-path .*/outside\n"),
        ("volumes: ['./link:/data:rw']", "--allow-path .*/outside\n"),
        ("volumes: ['bound:/data:rw']", "--allow-path /srv/outside\n"),
        ("volumes: ['/sys/../srv/outside:/data:rw']", "--allow-path /srv/outside\n"),
        ("volumes: ['../outside:/etc/timezone:rw']", "--allow-path .*/outside\n"),
        ("volumes: ['/proc:/host/proc:rw']", "--allow-path /proc\n"),
        ("volumes: ['/sys:/host/sys:rw']", "--allow-path /sys\n"),
        ("volumes: ['/sys/fs/cgroup:/sys/fs/cgroup:rw']", "--allow-path /sys/fs/cgroup\n"),
        ("volumes: ['/lib/modules:/lib/modules:rw']", "--allow-path /"),
        ("volumes: ['share:/data:rw']", "driver_opts"),
        ("volumes: ['plugin:/data:rw']", "driver"),
        ("volumes: ['memory:/data:rw']", "driver_opts"),
        ("volumes: ['plain:data:rw']", "absolute path"),
        ("volumes: ['plain:/data:rw'], configs: [data]", "mounted too"),
        ("volumes: [{type: cluster, source: s, target: /data, read_only: false}]", "type cluster"),
        ("volumes_from: ['container:other:rw']", "not a service"),
    ],
)
def test_a_missing_mount_is_refused(project, keys, advice):
    (project.root / "link").symlink_to("../outside")
    with pytest.raises(DevError, match=f"service a: .*{advice}"):
        check(project, keys)
    require_demands(project.translation, [project["service/a"]], is_local=True)  # a manifest has replaced the workload
    with pytest.raises(DevError, match=f"service a: .*{advice}"):
        check(project, keys.replace(":rw", ":ro").replace("false", "true"))
    with pytest.raises(DevError, match=f"service a: .*{advice}"):
        check(project, keys, is_local=False)


@pytest.mark.parametrize("source", ["../outside", "./.git"])
def test_the_flag_that_is_named_gives_the_mount(project, source):
    check(project, f"volumes: ['{source}:/data']", allowed=[project.root / source])
    assert "readOnly" not in project.mounts()["/data"]


def test_an_allowed_folder_is_created_and_a_socket_is_not(project):
    paths = [project.root.parent / name for name in ("outside", "docker.sock")]
    check(project, "volumes: ['../outside:/data', '../docker.sock:/socket']", allowed=paths)
    assert [path.exists() for path in paths] == [True, False]


def test_mounts_that_hold_no_data_only_warn(project):
    check(project, "volumes: ['/run/test/docker.sock:/var/run/docker.sock']")
    assert "Docker's socket" in project.warnings[0]


@pytest.mark.parametrize("source", ["/etc/localtime", "/etc/timezone", "/dev/null", "../agent"])
def test_a_part_of_the_system_is_left_out_with_a_warning(project, source):
    os.mknod(project.root.parent / "agent", stat.S_IFSOCK)
    check(project, f"volumes: ['{source}:/mounted']")
    assert "ignoring the bind mount at /mounted" in project.warnings[0]
    assert "volumeMounts" not in project.container()


def test_git_is_mounted_read_only(project):
    check(project, "volumes: ['./.git:/app/.git']")
    assert project.mounts()["/app/.git"]["readOnly"]
    assert "--allow-path" in project.warnings[0]


def test_no_implied_mount_replaces_one_that_is_named(project):
    (project.root / ".git").mkdir()
    check(project, "volumes: ['plain:/app/.git', '.:/app', 'plain:/dev/shm'], shm_size: 1m")
    claim = {"persistentVolumeClaim": {"claimName": "shop-plain"}}
    assert project.mounts()["/app/.git"] == project.mounts()["/dev/shm"] == claim


@pytest.mark.parametrize(("keys", "to_stop", "to_restart"), [("", 10, "10"), ("stop_grace_period: 1m", 60, "20")])
def test_a_built_service_has_dockers_time_to_stop(project, keys, to_stop, to_restart):
    project.read(f"a: {{build: ., command: serve, {keys}}}")
    assert project.template()["spec"]["terminationGracePeriodSeconds"] == to_stop
    artifact = SimpleNamespace(process={"Labels": {supervisor._LABEL: ""}})
    supervisor.supervise(artifact, [(project["deployment/a"], project.container())], "token")
    assert project.container()["env"] == [{"name": "SEXTANT_STOP_SECONDS", "value": to_restart}]


@pytest.mark.long
@test_dev_supervisor.pytestmark
def test_a_restart_waits_for_the_process_and_no_longer(sandbox, monkeypatch):
    monkeypatch.setenv("SEXTANT_STOP_SECONDS", "3600")
    process = sandbox.start_app("trap 'sleep 2; echo saved; exit' TERM; echo up; while :; do sleep 0.1; done")
    assert process.stdout.readline() == "up\n"
    sandbox.edit("echo again; exec sleep 600")
    assert process.stdout.readline() == "saved\n"
    assert process.stdout.readline() == "again\n"


@pytest.mark.parametrize("source", ["plain", "./data"])
@pytest.mark.parametrize("label", ["z", "Z"])
def test_an_selinux_label_changes_no_mount(project, source, label):
    check(project, f"volumes: ['{source}:/data']")
    plain = project.objects
    check(project, f"volumes: ['{source}:/data:{label}']")
    assert (project.objects, project.warnings) == (plain, [])


@pytest.mark.parametrize(
    "keys",
    [
        "volumes: ['plain:/data', './logs:/logs:rshared']",
        "volumes: ['plain:/data', {type: bind, source: ., target: /logs, bind: {recursive: disabled}}]",
        "tmpfs: ['/logs:nr_inodes=5']",
    ],
)
def test_the_refusal_of_an_option_names_the_mount_and_keeps_the_others(project, keys):
    with pytest.raises(DevError, match=r"service a: .* /logs: a workload lacks .*\n.*restate that mount") as refusal:
        check(project, keys)
    assert "!reset" not in str(refusal.value)


def test_only_the_settings_beside_a_mount_are_to_be_reset(project):
    with pytest.raises(DevError, match=r"restate that mount.*Take any other setting out there with !reset"):
        check(project, "volumes: ['./logs:/logs:rshared'], dns: 192.0.2.1")


def test_a_restated_mount_replaces_only_itself(project):
    project.read("a: {image: x, volumes: ['plain:/data', './logs:/logs:rshared'], tmpfs: ['/t:nr_inodes=5']}", VOLUMES)
    files, boundary = [project.root / "compose.yaml", project.root / "more.yaml"], Boundary.of(project.root)
    files[1].write_text("services: {a: {volumes: ['./logs:/logs'], tmpfs: !override [/t]}}")
    translation = translate_model(load_model(files, {}, boundary), boundary)
    project.objects = translation.objects
    assert (translation.unmet, list(project.mounts())) == ([], ["/data", "/logs", "/t"])
