"""Each kind of file that users hand over is read with a byte order mark, and is named if it cannot be decoded."""

import asyncio

import pytest

from sextant._cluster.offsite.encryption import read_identities
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.credentials_file import WatchedFile
from sextant._shared.foundation.formats.encodings import EncodingError, read_text, searchable_text
from sextant._shared.images.building import syntax
from sextant._shared.images.building.dockerignore import read_lines
from sextant._shared.images.building.recipe import load_recipe, read_toml
from sextant._shared.images.oci.documents import decode
from sextant._shared.images.policy.model import load_policies
from sextant._shared.images.registry.users import _read_hashes
from sextant._shared.images.sbom.packages import find_packages
from sextant._shared.images.signing.keys import load_private_key, load_public_keys
from sextant._shared.kube.client.apply.manifests import parse_manifests
from sextant._shared.kube.client.kubeconfig import ClientConfig, load
from sextant._systems.collector.confmap.providers import from_file
from sextant._systems.containers.runtime.configfile import read_document
from sextant._systems.kubernetes.apiserver.authn.tokens import StaticTokens
from sextant._tools.plan.gitops.files import mapping
from sextant._tools.project.compose_file.variables import read_env_file, read_raw_env_file
from sextant._tools.project.sources.python_metadata import text_of

TEXT = {
    ".env": ("A=é\n", lambda file: read_env_file(file, {}, set())),
    "raw.env": ("A=é\n", lambda file: read_raw_env_file(file, {})),
    "Dockerfile": ("FROM scratch\n", syntax.read_text),
    ".dockerignore": ("secret\n", read_lines),
    "pyproject.toml": ("a = 'é'\n", read_toml),
    "config.toml": ("root = '/é'\n", read_document),
    "Procfile": ("web: app\n", text_of),
    "config.json": ('{"a": "é"}', lambda file: decode(file.read_bytes(), dict, file.name)),
    "htpasswd": (f"ann:$2y$05${'a' * 53}\n", _read_hashes),
    "password": ("é\n", lambda file: WatchedFile(str(file)).read()),
    "token": ("é\n", lambda file: ClientConfig("https://a.test", token="other", token_file=file).current_token()),
    "tokens.csv": ("t,é,1\n", lambda file: vars(StaticTokens.from_file(file))),
}
KEYS = {
    "cosign.pub": lambda file: load_public_keys(file.read_bytes(), file.name),
    "cosign.key": lambda file: load_private_key(file.read_bytes(), b"", file.name),
    "age.txt": read_identities,
}
YAML = {
    "pod.yaml": (
        "{apiVersion: v1, kind: Pod, metadata: {name: é}}",
        lambda file: list(parse_manifests(file.name, file.read_bytes())),
    ),
    "kubeconfig": ("current-context: é", lambda file: load([file]).document()),
    "image.yaml": ("base: é", load_recipe),
    "policy.yaml": ("items: [] # é", load_policies),
    "values.yaml": ("a: é", lambda file: mapping(file.read_bytes(), file.name)),
    "collector.yaml": ("a: é", lambda file: asyncio.run(from_file(str(file)))),
}
REFUSING_LATIN_1 = (
    ".env",
    "raw.env",
    "pyproject.toml",
    "config.toml",
    "config.json",
    "password",
    "token",
    "tokens.csv",
)


def read(folder, name, encoding):
    content, reader = (TEXT | YAML)[name]
    (folder / name).write_bytes(content.encode(encoding))
    return reader(folder / name)


@pytest.mark.parametrize("name", [*TEXT, *YAML])
def test_a_byte_order_mark_changes_nothing(tmp_path, name):
    assert read(tmp_path, name, "utf-8-sig") == read(tmp_path, name, "utf-8")


@pytest.mark.parametrize("name", YAML)
def test_yaml_may_be_utf_16(tmp_path, name):
    assert read(tmp_path, name, "utf-16") == read(tmp_path, name, "utf-8")


@pytest.mark.parametrize("name", TEXT)
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be"])
def test_other_files_in_utf_16_are_refused_by_name(tmp_path, name, encoding):
    with pytest.raises(SextantError, match=rf"cannot read \S*{name}: it is not UTF-8 text .*UTF-16"):
        read(tmp_path, name, encoding)


@pytest.mark.parametrize("name", KEYS)
def test_keys_in_utf_16_are_refused_by_name(tmp_path, name):
    if name == "age.txt":
        pytest.importorskip("pyrage")
    (tmp_path / name).write_text("-----BEGIN PUBLIC KEY-----\n", "utf-16")
    with pytest.raises(EncodingError, match=rf"cannot read \S*{name}: it is not UTF-8 text"):
        KEYS[name](tmp_path / name)


@pytest.mark.parametrize("name", [*REFUSING_LATIN_1, *YAML])
def test_invalid_bytes_are_refused_by_name(tmp_path, name):
    with pytest.raises(SextantError, match=rf"(?i){name}.*UTF-8"):
        read(tmp_path, name, "latin-1")


def test_the_line_of_an_invalid_byte_is_named(tmp_path):
    (tmp_path / "file").write_bytes(b"\xef\xbb\xbfa\n\n\xe9\n")
    with pytest.raises(EncodingError, match="line 3: invalid continuation byte"):
        read_text(tmp_path / "file")


def test_a_comment_of_an_environment_file_may_have_any_bytes(tmp_path):
    (tmp_path / ".env").write_bytes(b"# caf\xe9\nA=b # caf\xe9\nB='c' # caf\xe9\n")
    assert read_env_file(tmp_path / ".env", {}, set()) == {"A": "b", "B": "c"}
    (tmp_path / "raw.env").write_bytes(b"# caf\xe9\nA=b\n")
    assert read_raw_env_file(tmp_path / "raw.env", {}) == {"A": "b"}


@pytest.mark.parametrize("value", [b'"a\n# caf\xe9\n"', b"'a\n# caf\xe9'", b"a#caf\xe9"])
def test_a_value_that_looks_like_a_comment_must_be_utf_8(tmp_path, value):
    (tmp_path / ".env").write_bytes(b"A=" + value)
    with pytest.raises(EncodingError, match=r"\.env.*the variable 'A' has other bytes"):
        read_env_file(tmp_path / ".env", {}, set())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32", "latin-1"])
def test_words_are_found_in_any_encoding(encoding):
    assert searchable_text("key: é".encode(encoding)).startswith("key: ")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be"])
def test_an_sbom_reads_the_files_of_an_image_that_its_user_cannot_change(encoding):
    (package,) = find_packages({"requirements.txt": "flask==3.0\r\n".encode(encoding)})
    assert (package.name, package.version) == ("flask", "3.0")
