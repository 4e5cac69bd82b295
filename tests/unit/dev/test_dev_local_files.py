"""Files such as ``.env``, which a project without a Dockerfile gets at run time."""

import base64

import pytest

from sextant._tools.dev.exporting import export_manifests
from sextant._tools.project.builds.contents import find_contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import read_project
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.manifests.local_files import mount_local_files
from sextant._tools.project.sources.boundary import OutsideProjectError

GO = {"go.mod": "module shop", "main.go": "package main\nfunc main() {}"}


def fill(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


async def mounted(root):
    """Return the texts that the project's container gets from a Secret, by their paths."""
    options = DevOptions(root, "shop")
    objects, _ = export_manifests(await read_project(options, "default"), options)
    secrets = {obj["metadata"]["name"]: obj["data"] for obj in objects if obj["kind"] == "Secret"}
    [(obj, container)] = workloads.users_of("shop", objects)
    volumes = {one["name"]: one["secret"]["secretName"] for one in obj["spec"]["template"]["spec"].get("volumes", ())}
    return {
        mount["mountPath"]: base64.b64decode(secrets[volumes[mount["name"]]][mount["subPath"]]).decode()
        for mount in container.get("volumeMounts", ())
    }


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (
            GO | {"tls/a.key": "k", ".env.example": "", ".netrc": ""},
            {"/srv/app/.env": "A=1", "/srv/app/tls/a.key": "k"},
        ),
        (GO | {".dockerignore": ".env*", ".env.dev": "B=2"}, {"/srv/app/.env": "A=1", "/srv/app/.env.dev": "B=2"}),
        (GO | {".dockerignore": "!.env"}, {}),
        (
            GO | {".dockerignore": "!.env", ".env.staging": "B=2", "credentials.json": "{}"},
            {"/srv/app/.env.staging": "B=2", "/srv/app/credentials.json": "{}"},
        ),
        (GO | {"Dockerfile": "FROM scratch"}, {}),
        ({"index.html": ""}, {}),
        ({"requirements.txt": "", "app.py": ""}, {"/app/.env": "A=1"}),
        ({"requirements.txt": "", "app.py": "", ".dockerignore": "!.env"}, {}),
        (
            {"requirements.txt": "", "app.py": "", ".aws/credentials": "a", "deploy/.ssh/github": "b"},
            {"/app/.env": "A=1", "/app/.aws/credentials": "a", "/app/deploy/.ssh/github": "b"},
        ),
        (GO | {".aws/credentials": "a"}, {"/srv/app/.env": "A=1"}),
        (
            GO | {"a.pem": "PRIVATE KEY-----", "b.pem": ""},
            {"/srv/app/.env": "A=1", "/srv/app/a.pem": "PRIVATE KEY-----"},
        ),
    ],
)
async def test_what_stays_out_of_a_generated_image_is_mounted(tmp_path, files, expected):
    fill(tmp_path, files | {".env": "A=1"})
    assert await mounted(tmp_path) == expected


def test_a_new_or_edited_file_changes_the_projects_contents(tmp_path):
    fill(tmp_path, GO)
    before = find_contents(tmp_path, "shop", ())
    for text in ("A=1", "A=22"):
        fill(tmp_path, {".env": text})
        assert before != (before := find_contents(tmp_path, "shop", ()))
    assert before == find_contents(tmp_path, "shop", ())


async def test_a_link_out_of_the_project_and_too_large_a_file_are_refused(tmp_path):
    fill(root := tmp_path / "shop", GO | {"talk.key": "a" * (1 << 20) + "a"})
    with pytest.raises(DevError, match=r"talk\.key does not fit into the 1 MiB"):
        await mounted(root)
    fill(tmp_path, {"other": "A=1"})
    (root / ".env").symlink_to(tmp_path / "other")
    with pytest.raises(OutsideProjectError, match="--allow-path"):
        await mounted(root)


def test_a_containers_own_volume_comes_first():
    objects = workloads.generate_workload("shop", None)
    [container] = workloads.containers_of(objects[0])
    container["volumeMounts"] = [{"name": "own", "mountPath": "/app/tls/"}]
    mount_local_files("shop", {".env": b"", "tls/a.key": b""}, objects)
    assert [mount["mountPath"] for mount in container["volumeMounts"]] == ["/app/tls/", "/srv/app/.env"]
