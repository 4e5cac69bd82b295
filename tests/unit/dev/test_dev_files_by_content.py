"""What a file is for does not follow from its name alone."""

import subprocess

import pytest

from sextant._shared.images.building.run_inputs import may_consume
from sextant._tools.project.builds.building import input_snapshot
from sextant._tools.project.manifests.local_files import local_file_names
from sextant._tools.project.manifests.rendering import input_files
from sextant._tools.project.sources.credentials import withheld_files
from sextant._tools.project.sources.project import find_sources
from tests.support.gitops_sources import write_tree

KEY = "-----BEGIN OPENSSH PRIVATE KEY-----\nabcd\n-----END OPENSSH PRIVATE KEY-----\n"


def test_secrets_stay_out_of_an_image_under_any_name(tmp_path):
    secret = {
        "deploy_key": KEY,
        "SERVER.PEM": KEY.replace("\n", "\r\n"),
        "shop-4f2a.json": '{"private_key": "-----BEGIN PRIVATE KEY-----\\nabcd"}',
        "admin.conf": "users:\n- user:\n    client-key-data: abcd",
        "web/.npmrc": "//registry.test/:_authToken=abcd",
        "prod.env": "A=b",
        ".git-credentials": "https://a:b@git.test",
    }
    harmless = {"fixture.py": f'"""\n{KEY}"""', "example.env": "A=", "a/.npmrc": "_authToken=${TOKEN}", "notes": "a"}
    write_tree(tmp_path, secret | harmless)
    files = [tmp_path / name for name in (*secret, *harmless, "deleted")]
    assert withheld_files(tmp_path, files) == sorted(secret)
    (tmp_path / "notes").write_text(KEY, encoding="utf-16")
    assert "notes" in withheld_files(tmp_path, files)


@pytest.mark.parametrize(
    "manifests",
    [
        {"Kustomization": "configMapGenerator: [{name: a, files: [key=conf/app.properties]}]"},
        {"Chart.yaml": "name: a", "templates/map.json": '{{ .Files.Get "conf/app.properties" }}'},
    ],
)
def test_a_file_that_manifests_beside_the_sources_name_is_watched(tmp_path, manifests):
    write_tree(tmp_path, manifests | {"conf/app.properties": "a=1", "app.py": ""})
    assert set(input_files(tmp_path, tmp_path)) == {tmp_path / name for name in (*manifests, "conf/app.properties")}


def test_a_requirements_file_may_include_one_of_any_name():
    assert may_consume("pip install -r deps/dev.txt", "/app/deps/base.txt")
    assert not may_consume("pip install flask", "/app/deps/base.txt")


@pytest.mark.parametrize(
    "program", [{"app.py": "", "requirements.txt": ""}, {"package.json": '{"scripts": {"start": "node a.js"}}'}]
)
def test_a_key_that_a_container_has_made_reaches_no_image_and_no_pod(tmp_path, program):
    """A mount would replace the pod, whose successor would make the next key."""
    made = {"jwt.pem.from-container": KEY, "session.key.from-container": "a", "session.key.2.from-container": "b"}
    write_tree(tmp_path, program | made | {"own.pem": KEY})
    (source,) = find_sources(tmp_path, "shop")
    assert local_file_names(source) == ["own.pem"]
    assert {file.name for file in input_snapshot(source)} == set(program)


def test_a_texture_is_no_file_of_variables(tmp_path):
    (tmp_path / "studio.env").write_bytes(b'\x86\x16\x87\x96\xf6\xd6\x96\x36{"version":1}\0\x89PNG')
    (tmp_path / "prod.env").write_text("A=b\n" * 10_000, encoding="utf-16")
    assert withheld_files(tmp_path, tmp_path.iterdir(), is_served=True) == ["prod.env"]


def test_a_tracked_file_stays_in_the_image_of_a_submodule_or_work_tree(tmp_path):
    checkout = tmp_path / "checkout"
    write_tree(checkout, {"truststore.p12": "a", "own.p12": "b"})
    subprocess.run(["git", "init", "--quiet", "--separate-git-dir", tmp_path / "git", checkout], check=True)
    subprocess.run(["git", "-C", checkout, "add", "truststore.p12"], check=True)
    assert withheld_files(checkout, checkout.iterdir()) == ["own.p12"]
