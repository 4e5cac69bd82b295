"""What is known of an image is compared with the containers that run it."""

import asyncio
import hashlib
from contextlib import aclosing

import orjson
import pytest

from sextant._tools.cli.main import main
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.gitops.downloads import Downloads
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.snapshot_file import save
from tests.support.gitops_sources import web_server, write_tree
from tests.support.peers import needs_peer
from tests.support.plans import deployment, snapshot_of

pytestmark = [pytest.mark.ci, needs_peer("kubectl")]

USUAL = {"User": "1000", "Entrypoint": ["/server"], "ExposedPorts": {"80/tcp": {}}}
CONTAINER = {"args": ["--verbose"], "ports": [{"containerPort": 80}], "securityContext": {"runAsNonRoot": True}}


def image(tag, architecture="amd64", **config):
    """Return the pages of an image with an index."""
    pages = {}

    def add(folder, document):
        digest = f"sha256:{hashlib.sha256(orjson.dumps(document)).hexdigest()}"
        pages[f"/v2/shop/{folder}/{digest}"] = orjson.dumps(document)
        return {"digest": digest}

    entry = add("manifests", {"config": add("blobs", {"config": USUAL | config})})
    index = {"manifests": [entry | {"platform": {"os": "linux", "architecture": architecture}}]}
    return pages | {f"/v2/shop/manifests/{tag}": orjson.dumps(index)}


async def plan_of(tmp_path, snapshot, container, registries=None):
    write_tree(tmp_path, {"web.yaml": deployment("web", 1, container)})
    change = Manifests([str(tmp_path)])
    await change.prepare()
    return await make_plan(snapshot, change, redactor=Redactor(), registries=registries)


async def plan_of_bump(tmp_path, pages):
    snapshot = await snapshot_of(deployment("web", 1, CONTAINER | {"image": "images.test/shop:1"}), nodes=1)
    with web_server(pages) as (url, _):
        async with aclosing(_Registries({"oci://images.test": url}, offline=True)) as registries:
            return await plan_of(tmp_path, snapshot, CONTAINER | {"image": "images.test/shop:2"}, registries)


class _Registries(Downloads):
    aclose = Downloads.close


@pytest.mark.parametrize(
    ("pages", "message"),
    [
        ({}, "its registry has no image images.test/shop:2"),
        (image("2", User=""), "its image runs as root"),
        (image("2", User="app:app"), "its image's user app is no number"),
        (image("2", Entrypoint=None), "its first argument --verbose is run as the program"),
        (image("2", "s390x"), "its image is only for s390x"),
    ],
)
async def test_an_image_that_cannot_start_is_a_problem(tmp_path, pages, message):
    (problem,) = (await plan_of_bump(tmp_path, image("1") | pages)).problems
    assert message in problem.message


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ({}, ""),
        ({"ExposedPorts": {"8080/tcp": {}}}, "exposes port 8080 instead of 80"),
        ({"Entrypoint": ["/init"]}, "entry point changes from /server to /init"),
    ],
)
async def test_an_image_that_runs_differently_is_a_note(tmp_path, config, message):
    report = await plan_of_bump(tmp_path, image("1") | image("2", **config))
    assert (report.problems, report.not_checked) == ([], [])
    assert [message in note.message for note in report.notes] == [True] * bool(message)


@pytest.mark.parametrize(
    "pages", [{}, {"/v2/shop/manifests/2": lambda _request: (403, {}, "")}, {"/v2/shop/manifests/2": "x"}]
)
async def test_an_image_that_may_be_private_is_a_gap(tmp_path, pages):
    report = await plan_of_bump(tmp_path, pages)
    assert (report.problems, [gap.what for gap in report.not_checked]) == ([], ["images"])


def test_the_command_reads_images_only_if_asked(tmp_path, capsys):
    save(asyncio.run(snapshot_of(nodes=1)), tmp_path / "copy")
    write_tree(tmp_path, {"web.yaml": deployment("web", 1, {"image": "images.test/shop:1"})})
    with web_server(image("1")) as (url, requests):
        arguments = ["plan", "--from", str(tmp_path / "copy"), "-f", str(tmp_path / "web.yaml"), "--offline"]
        for flags, code in (([], 2), (["--inspect-images", f"--source=oci://images.test={url}"], 0)):
            with pytest.raises(SystemExit, match=f"^{code}$"):
                main([*arguments, *flags])
    assert [login for _, login in requests] == [None] * 3
    assert "Plan: no problems" in capsys.readouterr().out


async def test_a_running_container_shows_that_its_image_is_roots(tmp_path):
    snapshot = await snapshot_of(deployment("web", 1), nodes=1)
    (pod,) = next(found for resource, found in snapshot.objects.items() if resource.kind == "Pod")
    pod["status"]["containerStatuses"][0]["user"] = {"linux": {"uid": 0, "gid": 0}}
    report = await plan_of(tmp_path, snapshot, {"securityContext": {"runAsNonRoot": True}})
    assert ["its image runs as root" in problem.message for problem in report.problems] == [True]


@pytest.mark.parametrize(
    ("port", "args", "is_named"), [(80, [], False), (8080, [], True), (8080, ["--port=8080"], False)]
)
async def test_a_new_container_is_compared_with_its_images_ports(tmp_path, port, args, is_named):
    container = {"image": "images.test/shop:1", "args": args, "ports": [{"containerPort": port}]}
    with web_server(image("1")) as (url, _):
        async with aclosing(_Registries({"oci://images.test": url}, offline=True)) as registries:
            report = await plan_of(tmp_path, await snapshot_of(nodes=1), container, registries)
    assert ["but its image exposes 80" in note.message for note in report.notes] == [True] * is_named
