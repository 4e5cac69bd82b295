"""What ``dev`` keeps, refuses or mentions where a deployment would otherwise surprise its user."""

import pytest

from sextant._shared.kube.client.resources import CONFIGMAPS, PERSISTENTVOLUMECLAIMS
from sextant._tools.dev.debugging.runtimes import Runtime, add_debugger
from sextant._tools.dev.debugging.session import _inherited_variables
from sextant._tools.dev.pipeline.advice import migration_commands
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.deploying import listening
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.ports import Endpoint
from sextant._tools.project.deploying.removal import Reason
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.pipeline.image_advice import replaced_images
from sextant._tools.project.pipeline.placement import Placer
from sextant._tools.project.workloads import volumes
from sextant._tools.simulation.cluster import Cluster, ClusterOptions


@pytest.fixture
async def client():
    async with Cluster(
        ClusterOptions(controllers=("persistentvolumeclaim-protection-controller",), scheduler=False)
    ) as cluster:
        yield cluster.client()


def folder(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return DevOptions(root, root.name)


@pytest.mark.slow
async def test_a_project_that_names_its_service_with_the_namespace_does_not_move(client, tmp_path):
    async def place(name, host):
        files = {"compose.yaml": f"services: {{db: {{image: db, environment: {{URL: 'pg://{host}:1'}}}}}}"}
        return (await Placer(client, folder(tmp_path / name, files), "default").place())[0].namespace

    assert await place("shop", "db.default.svc") == "default"
    assert await place("wiki", "shared-db.default.svc") == "dev-wiki"
    with pytest.raises(DevError, match=r"deployment/db names db\.default\.svc"):
        await place("blog", "db.default.svc.cluster.local")


@pytest.mark.slow
async def test_the_debugger_extends_a_variable_from_a_config_map(client):
    await client.create(CONFIGMAPS, {"metadata": {"name": "env"}, "data": {"PATH": "/lib"}}, "default")
    container = {"envFrom": [{"prefix": "PYTHON", "configMapRef": {"name": "env"}}, {"secretRef": {"name": "new"}}]}
    secret = {"kind": "Secret", "metadata": {"name": "new", "namespace": "default"}, "stringData": {"A": "b"}}
    inherited = await _inherited_variables(client, container, "default", [secret])
    add_debugger({"spec": {}}, container, {}, Runtime.PYTHON, "debugger", 1, inherited=inherited)
    assert (inherited, container["env"][0]["value"]) == ({"PYTHONPATH", "A"}, "/.sextant-debug:$(PYTHONPATH)")


@pytest.mark.slow
async def test_the_claim_of_a_removed_stateful_set_in_another_namespace_stays_the_projects(client):
    (obj,) = workloads.generate_workload("db", None)
    obj |= {"kind": "StatefulSet", "metadata": {"name": "db", "namespace": "data"}}
    obj["spec"]["volumeClaimTemplates"] = [volumes.claim("rows")]
    workloads.mark_objects([obj], "shop")
    deployer, namesake = Deployer(client, "shop", "default"), Deployer(client, "shop", "data")
    await deployer.apply([obj], applied := [])
    await client.create(PERSISTENTVOLUMECLAIMS, volumes.claim("rows-db-0"), "data")
    claims = ["persistentvolumeclaim/rows-db-0"]
    assert await namesake.prune([], everywhere=True, volumes=True) == ([], {})
    assert await deployer.prune(applied, everywhere=True) == ([], {})
    assert await deployer.prune([], everywhere=True) == (
        ["statefulset/db"],
        dict.fromkeys(claims, Reason("it holds data")),
    )
    assert await deployer.prune([], everywhere=True, volumes=True) == (claims, {})


@pytest.mark.parametrize(("image", "count"), [("bitnami/redis:7", 1), ("redis:7", 1), ("redis", 0)])
async def test_replacing_another_makers_image_is_mentioned(tmp_path, image, count):
    pod = f"apiVersion: v1\nkind: Pod\nmetadata: {{name: a}}\nspec: {{containers: [{{name: a, image: '{image}'}}]}}"
    options = folder(tmp_path / "redis", {"Dockerfile": "FROM scratch", "pod.yaml": pod})
    assert len(list(replaced_images(await read_project(options, "default")))) == count


async def test_a_django_project_is_told_how_to_migrate(tmp_path):
    options = folder(tmp_path / "shop", {"manage.py": "import django", "requirements.txt": "django"})
    (note,) = migration_commands(await read_project(options, "mine"), "mine")
    assert "-n mine deploy/shop -- python3 manage.py migrate" in note


@pytest.mark.parametrize("more", ["", "images: [{name: app, newName: web}]"])
def test_a_kustomization_of_nothing_but_urls_yields_to_the_compose_file(tmp_path, more):
    files = {"compose.yaml": "services: {web: {build: .}}", "Dockerfile": "FROM scratch"}
    files["k8s/kustomization.yaml"] = f"namespace: cd\nresources: ['https://a.invalid/install.yaml']\n{more}"
    assert folder(tmp_path / "shop", files).contents().choice.are_used == bool(more)


@pytest.mark.parametrize(("allowed", "host"), [("127.0.0.1", "127.0.0.1"), ("", "localhost")])
async def test_the_url_has_the_host_that_the_server_allows(monkeypatch, allowed, host):
    async def ask(endpoint, _clock):
        if endpoint.uses_tls:
            return b""
        return b"HTTP/1.1 200" if endpoint.host == allowed else b"HTTP/1.1 400"

    monkeypatch.setattr(listening, "_ask", ask)
    assert (await listening.with_protocol(Endpoint("web", 8000), None)).url == f"http://{host}:8000"


def test_links_and_a_copied_sample_draw_no_warning(tmp_path):
    text = "services: {web: {build: ., links: [db]}, db: {image: mysql, volumes: [./i:/docker-entrypoint-initdb.d]}}"
    files = {"compose.yaml": text, "Dockerfile": "FROM scratch", "i/a.sql": "", ".env.dev-sample": "", ".env.dev": ""}
    assert folder(tmp_path / "shop", files).contents().compose.warnings == []
