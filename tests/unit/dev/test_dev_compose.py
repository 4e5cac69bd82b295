"""Translating Compose files. The expected values are those of the Compose Specification."""

import contextlib
import random
from unittest.mock import Mock

import pytest

from sextant._tools.dev.pipeline.loop import announce
from sextant._tools.project.builds.building import source_snapshot
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.compose_file.variables import interpolate, read_env_file
from sextant._tools.project.deploying.ports import Endpoint, LocalPorts, Protocol, expose
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.testkit.ports import free_port

COMPOSE = """\
x-common: &common {restart: always}
volumes: {data: }
services:
  db:
    <<: *common
    image: postgres:${TAG:-15}
    environment: {VERSION: 1.10, QUIET: no, MISSING: , FROM_SHELL: }
    volumes: [data:/var/lib/postgresql]
    ports: ["5432"]
  web:
    build: {context: app, dockerfile: ../Dockerfile.dev, target: builder, args: [A=1, FROM_SHELL], network: host}
    image: shop
    command: sh -c 'echo "$$(date) $GREETING$NOBODY"'
    env_file: [a.env, {path: b.env, required: false}]
    environment: [B=own]
    ports: ["127.0.0.1:8001:8000", {target: 9229}, 53:53/udp, 3000-3005]
  my_worker: {image: shop, entrypoint: [], command: [work]}
  other: {image: "acme/web:1"}
  debug: {image: busybox, profiles: [debug]}
"""


async def read(folder, files, *chosen):
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    return await read_project(DevOptions(folder, "shop", [folder / name for name in chosen]), "default")


def named(project, name):
    return next(obj for obj in project.objects if workloads.describe(obj) == name)


async def test_common_keys_are_translated_and_every_other_is_reported(tmp_path, monkeypatch):
    monkeypatch.setenv("FROM_SHELL", "shell")
    files = {"app/a": "", "Dockerfile.dev": "", ".env": "GREETING=hi\nFROM_SHELL=file", "a.env": "A=a\nB=b"}
    files |= {"compose.yaml": "\ufeff" + COMPOSE.replace("\n", "\r\n"), "compose.override.yml": ""}
    project = await read(tmp_path, files)
    (source,) = project.sources
    assert (source.name, source.directory, source.target) == ("web", tmp_path / "app", "builder")
    assert source.build_args == {"A": "1", "FROM_SHELL": "shell"}
    assert set(source_snapshot(source)) == {tmp_path / "app/a", tmp_path / "Dockerfile.dev"}
    (_, web), (_, worker) = workloads.users_of("web", project.objects)
    assert web["args"] == ["sh", "-c", 'echo "$$(date) hi"']
    assert web["env"] == [{"name": "A", "value": "a"}, {"name": "B", "value": "own"}]
    assert (worker["command"], worker.get("args")) == (["work"], None)
    (database,) = workloads.containers_of(named(project, "deployment/db"))
    assert database["image"] == "postgres:15"
    assert [tuple(entry.values()) for entry in database["env"]] == [
        ("VERSION", "1.1"),
        ("QUIET", "no"),
        ("FROM_SHELL", "shell"),
    ]
    assert named(project, "service/db")["spec"]["clusterIP"] == "None"
    assert [port["port"] for port in named(project, "service/web")["spec"]["ports"]] == [
        8000,
        53,
        *range(3000, 3006),
        9229,
    ]
    assert named(project, "service/web-port-8001")["spec"]["ports"] == [{"port": 8001, "targetPort": 8000}]
    assert {warning.removeprefix("compose.yaml: ") for warning in project.warnings} == {
        "service debug is left out: --profile debug adds it",
        "the variable NOBODY is not set and counts as empty",
    }


async def test_the_front_end_comes_first_and_a_taken_port_is_replaced(tmp_path):
    taken, free = free_port(), free_port()
    text = f"services: {{cache: {{image: redis, ports: ['{free}:6379']}}, site: {{image: a, ports: ['{taken}:80']}}}}"
    objects = (await read(tmp_path, {"docker-compose.yml": text})).objects
    site, cache = expose(objects, {}, ports := LocalPorts([], "shop", {taken}, any_port=True), None)
    reason = f"port {taken} is reserved for the cluster's own systems"
    assert ports.warnings == [f"site is published at port {site.port} in place of {taken}: {reason}"]
    assert (site.name, cache.name, cache.port) == ("site", "cache", free)
    assert site.port != taken


def test_only_the_port_that_was_asked_is_called_ready():
    pipeline, printed = Mock(), []
    endpoints = [Endpoint("api", 3000, protocol=Protocol.HTTP), Endpoint("api", 9229), Endpoint("db", 5432)]
    announce(pipeline, Mock(endpoints=endpoints, has_main_failed=False), printed.append)
    assert printed == ["http://localhost:3000"]
    assert [call.args[0] for call in pipeline.progress.call_args_list] == [
        "api is ready at http://localhost:3000",
        "api also has the port localhost:9229",
        "db accepts connections at localhost:5432",
    ]


async def test_manifests_come_before_a_compose_file_unless_it_is_named(tmp_path):
    files = {"Dockerfile": "", "compose.yaml": "services: {db: {image: redis}}"}
    project = await read(tmp_path, files)
    assert [source.name for source in project.sources] == ["shop"], "the file builds nothing, so the folder is built"
    project = await read(tmp_path, {"map.yaml": "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}"})
    assert len(project.objects) == 1
    assert "compose.yaml is not deployed, as there are manifests: '-f " in project.warnings[0]
    assert len((await read(tmp_path, {}, "compose.yaml", "map.yaml")).objects) == 4


async def test_ignored_build_keys_are_reported_beside_manifests(tmp_path):
    build = "{context: ., shm_size: 1g, additional_contexts: {a: .}}"
    files = {"Dockerfile": "", "compose.yaml": f"services: {{web: {{build: {build}, ports: ['80']}}}}"}
    project = await read(tmp_path, files | {"map.yaml": "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}"})
    ignored = [text.partition("web: ignoring ")[2] for text in project.warnings if "ignoring" in text]
    assert ignored == ["build.shm_size"]


@pytest.mark.parametrize(
    ("services", "message"),
    [
        ("", "services: has no value"),
        ("{a: [", "yaml: line"),
        ("{a: }", "services.a: has no value"),
        ("{a: {}}", "neither 'build' nor 'image'"),
        ("{a: {image: a, ports: 80}}", "services.a.ports: must be a list"),
        ("{a: {build: 'https://example.test/a.git'}}", "is not a folder"),
        ("{a: {build: .}}", "has no Dockerfile"),
        ("{a: {image: a, env_file: none}}", "none does not exist"),
        ("{a: {image: a, env_file: [{path: a, format: toml}]}}", "'toml'"),
        ("{a: {image: a, command: a'b}}", "cannot be split"),
        ("{a: {image: '${NOBODY:?set it}'}}", "NOBODY is required: set it"),
        ("{a_b: {image: a}, a-b: {image: a}}", "both be called a-b"),
    ],
)
async def test_a_faulty_compose_file_is_refused(tmp_path, services, message):
    with pytest.raises(DevError, match=f"compose.yaml: .*{message}"):
        await read(tmp_path, {"compose.yaml": f"services: {services}"})


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("$A ${A} $$A $ $1", "a a $A $ $1"),
        ("${EMPTY:-x} ${EMPTY-x} ${NONE-x}", "x  x"),
        ("${EMPTY:+x} ${EMPTY+x} ${NONE+x}", " x "),
        ("${NONE:-${OTHER:-$A}}!", "a!"),
        ("${EMPTY?unused}", ""),
    ],
)
def test_interpolation(text, value):
    assert interpolate(text, {"A": "a", "EMPTY": ""}, set()) == value


@pytest.mark.parametrize(
    ("line", "value"),
    [
        ("VAR=VAL # comment", "VAL"),
        ("VAR=VAL# not a comment", "VAL# not a comment"),
        ('VAR="VAL # not a comment" # comment', "VAL # not a comment"),
        ("VAR='$OTHER'", "$OTHER"),
        ("OTHER=a\n\n# b\nexport VAR = $OTHER", "a"),
        (r"VAR='Let\'s go!'", "Let's go!"),
        (r'VAR="{\"a\": 1}\t\$A"', '{"a": 1}\t$A'),
        (r"VAR=some\tvalue", r"some\tvalue"),
        ('VAR="two\r\nlines"\r\n', "two\nlines"),
        ("VAR=", ""),
        ("VAR", None),
    ],
)
def test_env_files(tmp_path, line, value):
    (tmp_path / ".env").write_text(line)
    assert read_env_file(tmp_path / ".env", {}, set()).get("VAR") == value


@pytest.mark.slow
def test_any_text_is_interpolated_or_refused_and_escaping_keeps_it(tmp_path):
    generator = random.Random(1)
    for _ in range(1000):
        text = "".join(generator.choices(["$", "${", "}", "A", ":", "-", "?", "=", '"', "'", "\\", "\n", " #"], k=9))
        assert interpolate(text.replace("$", "$$"), {}, set()) == text
        (tmp_path / ".env").write_text(f"A={text}")
        with contextlib.suppress(DevError):
            assert "A" in read_env_file(tmp_path / ".env", {}, set())
    with pytest.raises(DevError, match="nested"):
        interpolate("${A:-" * 5000 + "}" * 5000, {}, set())


async def test_a_raw_env_file_is_not_parsed_and_an_unset_variable_hides_a_files(tmp_path):
    service = "{image: a, env_file: [{path: a.env, format: raw}], environment: [NOBODY], command: []}"
    files = {"compose.yaml": f"services: {{a: {service}}}", "a.env": '# note\r\nKEY="pa$s" # x\r\nNOBODY=1\r\nABSENT'}
    project = await read(tmp_path, files)
    (container,) = workloads.containers_of(named(project, "deployment/a"))
    assert container["env"] == [{"name": "KEY", "value": '"pa$$s" # x'}]
    assert ("args" in container, project.contents.compose.unmet) == (False, [])
