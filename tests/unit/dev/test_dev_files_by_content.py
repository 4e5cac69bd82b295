"""What a file is for does not follow from its name alone."""

import pytest

from sextant.dev._credentials import withheld_files
from sextant.dev.manifests import input_files
from sextant.images.building.run_inputs import may_consume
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
