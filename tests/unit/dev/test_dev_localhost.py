"""A program beside a Compose file reaches the services' published ports at localhost."""

import pytest

from sextant._tools.diagnosis.sockets import application_sockets
from sextant._tools.project.builds.contents import find_contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.ordering import dependencies_of
from sextant._tools.project.pipeline.localhost import relay_published_ports

COMPOSE = "services: {db: {image: a, ports: ['5433:5432']}, admin: {image: b, ports: ['8080:80', '80:81']}}"


@pytest.mark.parametrize(
    ("own_port", "relays"),
    [(3000, "8080:admin:80 5433:db:5432"), (8080, "5433:db:5432"), (None, "5433:db:5432")],
)
async def test_published_ports_are_relayed_unless_the_program_may_need_them(tmp_path, monkeypatch, own_port, relays):
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    deployment = workloads.generate_workload("shop", own_port)[0]
    (note,) = relay_published_ports(deployment, find_contents(tmp_path, "shop", ()).compose.objects)
    assert note.endswith("db at localhost:5433")
    assert workloads.containers_of(deployment)[0]["env"] == [{"name": "SEXTANT_LOCALHOST", "value": relays}]
    assert dependencies_of(deployment) == ["db"]
    sockets = [("127.0.0.1", 5433), ("::1", 5433), ("127.0.0.1", 3000)]
    monkeypatch.setattr("sextant._tools.diagnosis.sockets.listening_sockets", lambda _: sockets)
    assert await application_sockets({**deployment["spec"]["template"], "metadata": {"uid": "1"}}) == sockets[2:]


@pytest.mark.parametrize(
    ("files", "is_supervised"),
    [
        ({"requirements.txt": "", "app.py": ""}, True),
        ({"Dockerfile": "FROM a", "compose.yaml": COMPOSE}, True),
        ({"Dockerfile": "FROM a"}, False),
        ({"Dockerfile": "FROM a", "compose.yaml": "services: {web: {build: .}}"}, False),
    ],
)
async def test_without_sync_only_programs_that_may_need_relays_are_supervised(tmp_path, files, is_supervised):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    project = await read_project(options := DevOptions(tmp_path, "shop", may_sync=False, may_relay=True), "default")
    assert project.is_supervised(project.sources[0], options) == is_supervised
