"""``dev --print`` and ``--print-dockerfile`` need no cluster, and show nothing that only this machine has."""

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._tools.cli.commands.dev import dev
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release, read_project
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.pipeline.assembly import assemble
from tests.support.cli_runner import CliRunner

COMPOSE = """\
services:
  web:
    build: .
    ports: ["8000:80"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate: {image: flyway, depends_on: [db]}
  db: {image: postgres, volumes: ["data:/data"]}
  admin: {image: adminer, profiles: [tools]}
volumes: {data: }
"""


@pytest.fixture
def run(tmp_path):
    folder = tmp_path / "shop"
    folder.mkdir()

    def invoke(files, *flags):
        for name, text in files.items():
            (folder / name).write_text(text)
        words = [word.replace("DIR", str(folder)) for word in flags]
        result = CliRunner().invoke(dev, [str(folder), "--data-dir", str(tmp_path / "data"), *words])
        assert not (tmp_path / "data").exists()
        return result

    return invoke


def objects_of(result):
    assert result.exit_code == 0, result.output
    return {f"{obj['kind']}/{obj['metadata']['name']}": obj for obj in yamlio.load_all(result.stdout)}


def image_of(obj):
    return obj["spec"]["template"]["spec"]["containers"][0]["image"]


def test_a_compose_project_becomes_portable_manifests(run):
    result = run({"compose.yaml": COMPOSE, "Dockerfile": "FROM nginx"}, "--print", "--registry", "ghcr.io/acme/")
    objects = objects_of(result)
    assert (image_of(objects["Deployment/web"]), image_of(objects["Deployment/db"])) == ("ghcr.io/acme/web", "postgres")
    assert "PersistentVolumeClaim/shop-data" in objects
    assert "backoffLimit" not in objects["Job/migrate"]["spec"]
    assert [word for word in ("sextant", "hostPath", "LoadBalancer", "namespace") if word in result.stdout] == []
    for note in ("build and push the image ghcr.io/acme/web", "depends_on", "--profile tools"):
        assert note in result.stderr


def test_a_bind_mount_is_refused(run):
    result = run({"compose.yaml": "services: {web: {image: nginx, volumes: ['.:/app']}}"}, "--print")
    assert (result.exit_code, result.stdout, "bind mounts need the local cluster" in result.stderr) == (1, "", True)


def test_generated_services_select_only_the_projects_pods(run):
    own = "{apiVersion: v1, kind: Service, metadata: {name: own}, spec: {selector: {app.kubernetes.io/name: db}}}"
    files = {"compose.yaml": COMPOSE, "Dockerfile": "FROM nginx", "own.yaml": own}
    objects = objects_of(run(files, "--print", "-f", "DIR/compose.yaml", "-f", "DIR/own.yaml"))
    by_name, deployment = {"app.kubernetes.io/name": "db"}, objects["Deployment/db"]["spec"]
    assert objects["Service/db"]["spec"]["selector"] == deployment["template"]["metadata"]["labels"] != by_name
    assert objects["Service/own"]["spec"]["selector"] == deployment["selector"]["matchLabels"] == by_name


def test_profiles_and_further_compose_files_count(run):
    files = {"compose.yaml": COMPOSE, "Dockerfile": "FROM nginx", "compose.ci.yaml": "services: {db: {image: mariadb}}"}
    flags = ("--profile", "tools", "-f", "DIR/compose.yaml", "-f", "DIR/compose.ci.yaml")
    objects = objects_of(run(files, "--print", *flags))
    assert (image_of(objects["Deployment/admin"]), image_of(objects["Deployment/db"])) == ("adminer", "mariadb")


def test_a_generated_service_has_the_port_that_the_dockerfile_exposes(run):
    assert set(objects_of(run({"Dockerfile": "FROM nginx"}, "--print"))) == {"Deployment/shop"}
    objects = objects_of(run({"Dockerfile": "FROM nginx\nEXPOSE 81"}, "--print"))
    assert objects["Service/shop"]["spec"]["ports"] == [{"port": 81, "targetPort": 81}]


def test_only_a_generated_dockerfile_is_printed(run):
    printed = run({"index.html": "hello"}, "--print-dockerfile").stdout
    assert "\nFROM " in f"\n{printed}"
    refused = run({"Dockerfile": printed}, "--print-dockerfile")
    assert (refused.exit_code, "shop is built from a Dockerfile" in refused.stderr) == (1, True)


@pytest.mark.parametrize("flags", [("--once", "--debug"), ("--print", "--delete"), ("--volumes",)])
def test_flags_that_do_not_go_together_are_refused(run, flags):
    assert run({}, *flags).exit_code == 2


async def test_another_cluster_is_not_asked_to_publish_the_ports_of_localhost(tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {db: {image: postgres, ports: ['127.0.0.1:5432:5432']}}")
    options = DevOptions(tmp_path, "shop")
    release = Release(await read_project(options, "default", is_local=False), {}, {})
    objects, _ = assemble(release, {}, options, Target(None, None, "default", is_local=False))
    assert [(obj["metadata"]["name"], obj["spec"].get("type")) for obj in objects if obj["kind"] == "Service"] == [
        ("db", None)
    ]
    assert any("ports at localhost are left out" in warning for warning in release.warnings)


@pytest.mark.parametrize(
    ("keys", "note"),
    [
        ("logging: {driver: none}", "ignoring logging.driver"),
        ("tmpfs: '/tmp:noexec,nosuid,nodev,size=1m'", "ignoring the options nodev, noexec, nosuid of the tmpfs /tmp"),
    ],
)
def test_what_asks_for_no_more_than_a_plain_service_is_no_refusal(run, keys, note):
    result = run({"compose.yaml": f"services: {{db: {{image: postgres, {keys}}}}}"}, "--print")
    assert ("Deployment/db" in objects_of(result), note in result.output) == (True, True)


@pytest.mark.parametrize("keys", ["volumes: ['.:/app']", "restart: on-failure"])
def test_a_refusal_speaks_of_printing_and_not_of_containers(run, keys):
    result = run({"compose.yaml": f"services: {{db: {{image: postgres, {keys}}}}}"}, "--print")
    assert (result.exit_code, "nothing is printed" in result.output, "--docker" in result.output) == (1, True, False)
