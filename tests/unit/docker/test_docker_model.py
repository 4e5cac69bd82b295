"""Docker's rules for a container's settings."""

import json
import random
import re
from pathlib import Path

import pytest

from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model import (
    config,
    fields,
    health,
    logs,
    mounts,
    pod,
    ports,
    resources,
    restarts,
    security,
)
from sextant._systems.containers.docker.oci.seccomp import load_profile
from sextant._systems.containers.runtime.spec.capabilities import ALL

SOURCES = Path(__file__).parents[3] / "src/sextant/_systems/containers/docker"


def create(host_config=None, **settings):
    return config.parse_create(json.dumps({"Image": "x", "HostConfig": host_config, **settings}).encode(), (1, 45))


def test_each_field_is_read_by_the_engine_or_is_in_one_table():
    only_checks = ("fields.py", "validation.py", "machine.py")
    code = "".join(path.read_text() for path in SOURCES.rglob("*.py") if path.name not in only_checks)
    known = fields.CONFIG.keys() | fields.HOST_CONFIG.keys()
    listed = [*fields.HARMLESS, *fields.REFUSED]
    assert known - set(re.findall(r"""["'](\w+)["']""", code)) - set(listed) == set()
    assert sorted(listed) == sorted(known & set(listed))


@pytest.mark.parametrize("key", fields.REFUSED)
def test_a_refused_field_is_named_unless_it_is_zero(key):
    value = {"CgroupParent": "/a", "DeviceRequests": [{"Count": -1}], "StorageOpt": {"size": "1G"}}.get(key, 1)
    assert not create({key: type(value)()}).host_config.get(key)
    with pytest.raises(DockerError, match=f"HostConfig.{key} is not supported"):
        create({key: value})


def test_bodies_are_read_as_go_reads_them():
    body = {"image": "x", "CMD": "ls", "Tty": None, "Labels": {"a": None}, "Other": 1, "hostconfig": {"DNS": ["::1"]}}
    request = config.parse_create(json.dumps(body).encode(), (1, 45))
    assert request.config.items() >= {"Image": "x", "Cmd": ["ls"], "Tty": False, "Labels": {"a": ""}}.items()
    assert request.host_config["Dns"] == ["::1"]


@pytest.mark.parametrize("body", [b"", b"{}", b"null", b"[]", b"{", b'{"Tty": 1}', b'{"Cmd": [1]}', b"[" * 5000])
def test_a_malformed_body_is_a_bad_request(body):
    with pytest.raises(DockerError) as error:
        config.parse_create(body, (1, 45))
    assert error.value.status == 400


def arbitrary(rng, depth=0):
    words = ["", "a", "/a", "a:/b", "host", "container:", "80", "80/tcp", "bind", "volume", "tmpfs", "a=b", "\0", "²"]
    keys = [*words, "Type", "Source", "Target", "Name", "Test", "HostPort", "Config", "max-size", "VolumeOptions"]
    match rng.randrange(5 if depth < 3 else 3):
        case 0:
            return rng.choice([None, True, False, 0, -1, 1, 1.5, 1 << 30, (1 << 63) - 1, 1 << 70])
        case 1 | 2:
            return rng.choice(words)
        case 3:
            return [arbitrary(rng, depth + 1) for _ in range(rng.randrange(3))]
    return {rng.choice(keys): arbitrary(rng, depth + 1) for _ in range(rng.randrange(4))}


@pytest.mark.slow
def test_any_setting_is_refused_or_is_accepted_again_as_inspect_shows_it():
    rng, accepted = random.Random(1), 0
    for key in [*fields.CONFIG, *fields.HOST_CONFIG] * 40:
        setting = {key: arbitrary(rng)}
        try:
            request = create(**setting) if key in fields.CONFIG else create(setting)
            mounts.mount_points(request.config, request.host_config)
            logs.validate(request.host_config)
            security.parse_options(request.host_config)
        except DockerError:
            continue
        accepted += 1
        assert create(request.host_config, **request.config)[:2] == request[:2], setting
        assert pod.pod_template(request.config, request.host_config, name="a", image="x")["spec"]["containers"]
    assert accepted > 500


def test_binds_are_read_back_from_their_parts():
    rng = random.Random(2)
    for _ in range(300):
        source, target = rng.choice(["/a", "/a b/é", "data"]), rng.choice(["/x", "//x/../y/", "/ro"])
        groups = [("ro", "rw"), ("z", "Z"), ("cached",), ("nocopy",) if source == "data" else ("rshared", "slave")]
        words = [rng.choice(group) for group in rng.sample(groups, rng.randint(1, 4))]
        text = f"{source}:{target}:{','.join(words)}"
        mount = mounts.parse_bind(text).spec
        assert (mount.source, mount.target, mount.read_only) == (source, target, "ro" in words)
        assert mount.type == ("volume" if source == "data" else "bind")
        with pytest.raises(DockerError, match="invalid mode"):
            mounts.parse_bind(f"{text},{rng.choice([*words, '', 'x'])}")


def test_port_ranges_are_read_back_or_refused():
    rng = random.Random(3)
    for _ in range(300):
        first, last = rng.randrange(80_000), rng.randrange(80_000)
        if first <= last <= 65535:
            assert ports.parse_range(f"{first}-{last}") == range(first, last + 1)
            assert ports.parse_port(f"{first}/UDP") == (first, "udp")
        else:
            with pytest.raises(DockerError, match="invalid port specification"):
                ports.parse_range(f"{first}-{last}")


@pytest.mark.parametrize(
    ("settings", "argv"),
    [
        ({}, ["entry", "default"]),
        ({"Cmd": ["own"]}, ["entry", "own"]),
        ({"Entrypoint": ["own"]}, ["own"]),
        ({"Entrypoint": []}, ["default"]),
        ({"Entrypoint": [""], "Cmd": ["own"]}, ["own"]),
    ],
)
def test_the_command_is_merged_with_the_images(settings, argv):
    image = {"Entrypoint": ["entry"], "Cmd": ["default"]}
    assert config.command(config.merge_image(create(**settings).config, image)) == argv


def test_variables_override_and_remove_the_images_and_the_pod_hides_their_values():
    request = create(Env=["A=secret", "B"], Hostname="h", Cmd=["x"])
    merged = config.merge_image(request.config, {"Env": ["A=1", "B=2", "C=3", "PATH=/bin"]})
    assert config.environment(merged) == ["PATH=/bin", "HOSTNAME=h", "A=secret", "C=3"]
    [shown] = pod.pod_template(merged, request.host_config, name="a", image="x")["spec"]["containers"]
    assert {entry["name"]: entry["value"] for entry in shown["env"]} == dict.fromkeys(("A", "C", "PATH"), "<hidden>")


def test_an_update_changes_only_what_it_sets():
    before = create({"Memory": 1 << 26, "NanoCpus": 5 * 10**8, "PidsLimit": 9}).host_config
    after = config.apply_update(before, config.parse_update(b'{"Memory": 100000000, "PidsLimit": -1}'))
    assert resources.oci_resources(after) == {
        "memory": {"limit": 10**8, "swap": 1 << 27},
        "cpu": {"period": 100_000, "quota": 50_000},
        "pids": {"limit": -1},
    }
    with pytest.raises(DockerError, match="update the memoryswap at the same time"):
        config.apply_update(before, config.parse_update(b'{"Memory": 1000000000}'))


def test_failures_count_only_after_the_start_period_or_a_success():
    check = health.Check.of({"Healthcheck": {"Test": ["CMD", "x"], "Retries": 2, "StartPeriod": 10 * 10**9}})
    state, statuses = health.starting(None), []
    for age, code in enumerate([1, 1, 1, 0, 1, 1]):
        state = check.record(state, {"ExitCode": code}, age)
        statuses.append(state["Status"])
    assert statuses == ["starting", "starting", "starting", "healthy", "healthy", "unhealthy"]
    assert len(state["Log"]) == 5


def test_checks_are_quicker_only_within_the_start_period():
    given = {"Test": ["CMD", "x"], "Interval": 30 * 10**9}
    assert health.Check.of({"Healthcheck": given}).delay("starting", 0) == 30
    check = health.Check.of({"Healthcheck": given | {"StartPeriod": 10 * 10**9}})
    assert [check.delay(*state) for state in [("starting", 0), ("healthy", 5), ("starting", 11)]] == [5, 30, 30]


def test_restarts_slow_down_and_end():
    policy = {"Name": "on-failure", "MaximumRetryCount": 2}
    runs = [(1, 1), (1, 2), (0, 0)]
    assert [restarts.should_restart(policy, *run, is_stopped_by_user=False) for run in runs] == [True, False, False]
    assert [restarts.next_delay(*run) for run in [(0, 1), (0.1, 1), (50, 1), (60, 10)]] == [0.1, 0.2, 60, 0.1]


def test_an_added_capability_outweighs_its_drop():
    assert security.capabilities(create({"CapAdd": "kill", "CapDrop": ["ALL", "KILL"]}).host_config, ALL) == [
        "CAP_KILL"
    ]


def test_log_sizes_are_decimal():
    options = {"max-size": "1.5MB", "max-file": "3"}
    assert logs.limits(create({"LogConfig": {"Config": options}}).host_config) == (1_500_000, 3)


def test_a_seccomp_profile_keeps_the_rules_whose_conditions_hold():
    rules = {
        "read": {"includes": {"minKernel": "3.10"}},
        "kill": {"includes": {"caps": ["CAP_KILL"]}},
        "mount": {"includes": {"caps": ["CAP_KILL", "CAP_SYS_ADMIN"]}},
        "clone": {"excludes": {"caps": ["CAP_KILL", "CAP_SYS_ADMIN"]}},
        "other": {"includes": {"arches": ["mips"]}},
    }
    syscalls = [{"name": name, "action": "SCMP_ACT_ALLOW", **rule} for name, rule in rules.items()]
    profile = load_profile(json.dumps({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": syscalls}), ["CAP_KILL"])
    assert [name for rule in profile["syscalls"] for name in rule["names"]] == ["read", "kill"]
