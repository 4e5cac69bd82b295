"""Each key of a service is one row of the schema, from which both containers and workloads are made."""

import copy

import pytest

from sextant._systems.containers.docker.model import fields, pod
from sextant._tools.compose.configs.planning import plan_project
from sextant._tools.compose.configs.plans import Place
from sextant._tools.compose.definition import Choice, load_definition
from sextant._tools.project.compose_file import schema
from sextant._tools.project.compose_file.shapes import Key
from sextant._tools.project.containers.demands import FILE_DEMANDS, FILE_HINTS
from sextant._tools.project.containers.model import lookup, translate_service
from sextant._tools.project.errors import DevError
from sextant._tools.project.workloads.translation import translate_model
from tests.support.docker.compose import generator

TABLES = [name for name in vars(schema) if name.endswith("_KEYS") and not name.startswith("_")]


class Both:
    """What becomes of one service under each backend."""

    def __init__(self, folder, keys):
        (folder / "compose.yaml").write_text(f"services: {{a: {{image: x, {keys}}}}}")
        definition = load_definition(Choice(directory=str(folder)))
        plan = plan_project(definition, Place("shop", "dev-shop", folder.parent / "data"), ["a"])
        self.fields = plan.services["a"].config | plan.services["a"].host_config
        self.container_warnings = [warning.text for warning in plan.warnings]
        translation = translate_model(definition.model, definition.boundary)
        self.pod = translation.objects[0]["spec"]["template"]["spec"]
        self.workload_warnings = [warning.text for warning in translation.warnings]
        self.unmet_by_workload = [one.key for one in translation.unmet]


@pytest.fixture
def both(tmp_path):
    (tmp_path / "shop").mkdir()
    return lambda keys: Both(tmp_path / "shop", keys)


@pytest.fixture
def add_key(monkeypatch):
    """Add a row to the schema, as if it had been there when the module was loaded."""

    def add(name, **meaning):
        row = Key(schema.SERVICE_KEYS["user"].shape, **meaning)
        monkeypatch.setitem(schema.SERVICE_KEYS, name, row)
        section, _, inner = name.rpartition(".")
        record = schema.SERVICE.fields[section] if section else schema.SERVICE
        monkeypatch.setitem(record.fields, inner, row.shape)

    return add


def test_the_size_of_shared_memory_is_in_bytes(both):
    result = both("shm_size: 1m")
    assert result.fields["ShmSize"] == 2**20
    assert result.pod["volumes"][0]["emptyDir"] == {"medium": "Memory", "sizeLimit": "1048576"}


def test_a_new_key_for_a_field_that_pods_express_works_for_both_backends(both, add_key):
    add_key("workdir", field="Config.WorkingDir")
    result = both("workdir: /app")
    assert result.fields["WorkingDir"] == result.pod["containers"][0]["workingDir"] == "/app"
    assert result.container_warnings == result.workload_warnings == []


@pytest.mark.parametrize(
    ("key", "field", "text"),
    [
        ("cpuset_mems", "HostConfig.CpusetMems", "cpuset_mems: a"),
        ("healthcheck.jitter", "Config.Healthcheck.Jitter", "healthcheck: {test: b, jitter: a}"),
    ],
)
def test_a_new_key_for_another_field_reaches_containers_and_is_refused_for_workloads(both, add_key, key, field, text):
    add_key(key, field=field)
    result = both(text)
    assert (lookup(result.fields, field.partition(".")[2]), result.container_warnings) == ("a", [])
    assert result.unmet_by_workload == [key]


def test_a_new_refused_key_stops_the_service(both, add_key):
    add_key("colour", refused="it has no screen")
    with pytest.raises(DevError, match="service a: colour red: it has no screen"):
        both("colour: red")


def test_a_new_ignored_key_is_named_by_both_backends(both, add_key):
    add_key("colour", ignored="it has no screen")
    result = both("colour: red")
    assert result.container_warnings == ["compose.yaml: service a: ignoring colour red: it has no screen"]
    assert result.workload_warnings == ["compose.yaml: service a: ignoring colour"]


@pytest.mark.parametrize("table", TABLES)
def test_each_key_has_one_meaning(table):
    rows = getattr(schema, table)
    unclear = [key for key, row in rows.items() if [row.field, row.read_by, row.ignored, row.refused].count("") != 3]
    assert unclear == [], "give these keys exactly one of field, read_by, ignored and refused"


@pytest.mark.parametrize(
    ("section", "keys"),
    [
        ("volumes", ["name", "external", "labels", "driver", "driver_opts"]),
        ("secrets", [*FILE_HINTS, *FILE_DEMANDS, *["name", "external", "file", "environment"]]),
        ("configs", [*FILE_HINTS, *FILE_DEMANDS, *["name", "external", "file", "environment", "content"]]),
    ],
)
def test_each_key_of_a_volume_or_file_is_accounted_for(section, keys):
    assert set(schema.PROJECT.fields[section].entry.fields) == set(keys), "handle the key in compose/configs"


@pytest.mark.parametrize(("part", "known"), [("Config", fields.CONFIG), ("HostConfig", fields.HOST_CONFIG)])
def test_the_engine_honours_the_field_of_each_key(part, known):
    honoured = known.keys() - fields.HARMLESS.keys() - fields.REFUSED.keys()
    honoured.add("UsernsMode")  # only `host` is passed on, which every container has
    paths = {key: row.field.split(".") for key, row in schema.SERVICE_KEYS.items()}
    lost = [key for key, path in paths.items() if path[0] == part and path[1] not in honoured]
    assert lost == [], "docker/model/fields.py lacks their fields, or lists them as HARMLESS or REFUSED"
    assert set(pod.PROCESS_FIELDS[part]) <= honoured


def test_each_field_is_in_a_part_that_the_backends_read():
    parts = {row.field.partition(".")[0] for row in schema.SERVICE_KEYS.values() if row.field}
    assert parts == {"Config", "HostConfig", "NetworkingConfig", "Secrets", "Configs"}


def test_each_honoured_key_is_compared_with_docker():
    services = generator.generate(1, "/dev/disk")["services"].values()
    honoured = [key for key, row in schema.SERVICE_KEYS.items() if not (row.ignored or row.refused)]
    absent = {key for key in honoured if all(lookup(service, key) is None for service in services)}
    excused = set(" ".join(generator.NOT_GENERATED.values()).split())
    assert absent - excused == set(), "add these keys to FEATURES in tests/support/docker/compose/generator.py"
    assert excused - absent == set(), "remove these keys from NOT_GENERATED"


def test_the_model_names_the_keys_of_a_field_and_leaves_the_entry_alone():
    entry = {"restart": "no", "deploy": {"restart_policy": {"max_attempts": 2}}, "labels": {"a": "b"}}
    written = copy.deepcopy(entry)
    model = translate_service(entry)
    assert model.get("HostConfig.RestartPolicy") == {"Name": "always", "MaximumRetryCount": 2}
    assert model.keys_of("Config") == ["labels"]
    model.get("Config.Labels").clear()
    assert entry == written


def test_each_backend_keeps_the_order_and_rounding_that_its_running_projects_were_hashed_with(both):
    result = both("environment: {B: 1, A: 2}, stop_grace_period: 2500ms, cap_drop: [net_raw, chown], cpus: 0.0005")
    assert [result.fields[name] for name in ("Env", "StopTimeout", "CapDrop", "NanoCpus")] == [
        ["A=2", "B=1"],
        2,
        ["CAP_CHOWN", "CAP_NET_RAW"],
        500_000,
    ]
    (container,) = result.pod["containers"]
    assert [variable["name"] for variable in container["env"]] == ["B", "A"]
    assert result.pod["terminationGracePeriodSeconds"] == 3
    assert container["securityContext"]["capabilities"]["drop"] == ["NET_RAW", "CHOWN"]
    assert container["resources"]["limits"]["cpu"] == "1m"
    assert both("cpus: 2.007").pod["containers"][0]["resources"]["limits"]["cpu"] == "2008m"


def test_a_port_without_a_number_is_refused(both):
    with pytest.raises(DevError, match="is no port"):
        both("ports: [{target: 0}]")
