"""The user's ``docker login`` and credential helpers, in the commands that pull."""

import asyncio
import base64
import json
import os
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.addons.inference.kserve.storage import Storage
from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError, PermissionDeniedError
from sextant._shared.images.locations import fetch_file
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.remote import access
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.messages import Response
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.system.records import RecordStore
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.lifecycle.containers import ContainerStarter, StartError
from sextant._systems.kubernetes.node.lifecycle.images import ImageError
from sextant._tools.cli.main import cli
from tests.support.cli_runner import CliRunner
from tests.support.registries import sextant
from tests.support.registry_mocks import NotingClock, docker_config, mock_registry


@pytest.fixture
async def registry(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.defpath}")
    async with mock_registry("me:secret") as mock:
        mock.add_image()
        yield mock


@pytest.fixture
def node(tmp_path, monkeypatch):
    """The runtime's image store and pulls, which take the calls of ``NodeImageStore`` without a socket between."""
    content, snapshotter = ContentStore(tmp_path / "content"), Snapshotter(tmp_path / "snapshots", use_overlay=False)
    images = ImageStore(RecordStore(tmp_path / "images", is_durable=False), content, snapshotter, host_platform())
    transfer = Transfer(images, content, host_platform(), NotingClock(), ())

    async def call(_store, method, body):
        if method == "ImageStatus":
            return {"image": images.find(body["image"]["image"])}
        try:
            return {"imageRef": (await transfer.pull(body["image"]["image"], body.get("auth") or {})).id}
        except PermissionDeniedError as error:
            raise CRIError(error.code, str(error)) from error

    monkeypatch.setattr(NodeImageStore, "call", call)
    monkeypatch.setattr(NodeImageStore, "require_node", lambda _store: None)
    return images


def helper(directory, name, answer, code=0):
    """Install a credential helper, and return the file in which it notes its argument and input."""
    text = answer if isinstance(answer, str) else json.dumps(answer)
    program = directory / f"docker-credential-{name}"
    program.write_text(f"#!/bin/sh\necho \"$1 $(cat)\" >>$0.calls\necho '{text}'\nexit {code}\n")
    program.chmod(0o755)
    return program.with_name(f"{program.name}.calls")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["pull", "sbom"])
@pytest.mark.parametrize("place", ["auths", "credsStore", "credHelpers", "identity token"])
async def test_commands_use_the_users_login(registry, node, tmp_path, command, place):
    helper(tmp_path, "right", {"ServerURL": registry.host, "Username": "me", "Secret": "secret"})
    helper(tmp_path, "wrong", {"Username": "me", "Secret": "other"})
    helper(tmp_path, "oauth", {"username": "<token>", "secret": "me:secret"})
    settings = {
        "auths": {"logins": {f"http://{registry.host}/v2/": "me:secret"}},
        "credsStore": {"credsStore": "right", "logins": {registry.host: "me:stale"}},
        "credHelpers": {"credsStore": "wrong", "credHelpers": {registry.host: "right"}},
        "identity token": {"credsStore": "oauth"},
    }
    docker_config(tmp_path, **settings[place])
    await sextant("image", command, f"{registry.host}/app:1")
    assert registry.scopes == ["repository:app:pull"]


async def test_a_helper_knows_docker_hub_by_its_url_and_is_asked_only_on_demand(registry, tmp_path):
    calls = helper(tmp_path, "desktop", {"Username": "me", "Secret": "secret"})
    docker_config(tmp_path, credsStore="desktop")
    registry.login = ""
    await sextant("image", "sbom", f"{registry.host}/app:1")
    assert await access.user_access().login("registry-1.docker.io", "library/app") == Credentials("me", "secret")
    assert calls.read_text() == "get https://index.docker.io/v1/\n"


@pytest.mark.parametrize(
    ("answer", "code", "warning"),
    [
        (None, 0, "it is not on PATH"),
        ("the keyring is locked", 1, "the keyring is locked"),
        ("me:secret", 0, "its answer is not a JSON object with Username and Secret"),
        ("credentials not found in native keychain", 1, ""),
    ],
)
async def test_a_helper_that_fails_is_named(registry, tmp_path, caplog, answer, code, warning):
    if answer:
        helper(tmp_path, "pass", answer, code)
    docker_config(tmp_path, credsStore="pass")
    with pytest.raises(PermissionDeniedError, match="incorrect username or password"):
        await sextant("image", "sbom", f"{registry.host}/app:1")
    expected = f"the credential helper docker-credential-pass gave no login for {registry.host}: {warning}"
    assert [record.message for record in caplog.records if record.levelname == "WARNING"] == [expected] * bool(warning)


async def test_forms_of_the_file(registry, tmp_path):
    auths = {"https://GHCR.io:443": {"auth": "YTpiYw"}, "ghcr.io": {}, "ghcr.io/team": {"auth": "dDp1"}}
    (tmp_path / "config.json").write_text(json.dumps({"auths": auths}), "utf-8-sig")
    logins = [await access.user_access().login("ghcr.io", path) for path in ("teams/app", "team/app")]
    assert logins == [Credentials("a", "bc"), Credentials("t", "u")]
    (tmp_path / "config.json").write_text("\n")
    assert access.user_credentials() == {}
    docker_config(tmp_path, credsStore="../program")
    with pytest.raises(InvalidArgumentError, match="is a path"):
        access.user_access()


async def test_dev_pulls_the_images_of_manifests_with_the_users_login(registry, node, tmp_path):
    from sextant._tools.project.deploying.pulls import LoginPulls

    def pod(image, policy=None, **spec):
        container = {"image": image} | ({"imagePullPolicy": policy} if policy else {})
        return {"kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [container], **spec}}

    registry.add_image("latest")
    docker_config(tmp_path, {registry.host: "me:secret"})
    app, lines = f"{registry.host}/app", []
    pulls = LoginPulls(NodeImageStore(Layout(tmp_path)), access.user_access(), lines.append)
    for _ in range(2):
        pods = [pod(app), pod("public.invalid/app"), pod(f"{app}:2", "Always"), pod(f"{app}:built")]
        await pulls.prepare([*pods, pod(f"{app}:3", imagePullSecrets=[{"name": "s"}])], [f"{app}:built"])
        policies = [pod["spec"]["containers"][0].get("imagePullPolicy") for pod in pods]
        assert policies == ["IfNotPresent", None, "Always", None]
    assert (lines, node.all()[0].tags) == ([f"pulling {app} with your login for {registry.host}"], [f"{app}:latest"])


async def test_the_node_pulls_through_nested_indexes(registry, node, tmp_path):
    registry.login, image = "", registry.add_image()
    registry.add_index(registry.add_index(image))
    await sextant("image", "pull", f"{registry.host}/app:1")
    assert node.all()[0].manifest == image["digest"]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["pull", "sbom", "push"])
@pytest.mark.parametrize("refuser", ["token server", "registry"])
async def test_a_refusal_says_that_a_login_was_sent_and_from_where(registry, node, tmp_path, command, refuser):
    async def refusal():
        source = [tmp_path / "config.json", "--artifact-type=text/plain"] if command == "push" else []
        with pytest.raises((PermissionDeniedError, CRIError)) as failure:
            await sextant("image", command, *source, f"{registry.host}/app:1")
        return str(failure.value)

    if refuser == "registry":
        registry.override = AsyncMock(return_value=Response(401, [("www-authenticate", "Basic realm=r")], b""))
    docker_config(tmp_path)
    assert "login was sent" not in await refusal()
    docker_config(tmp_path, {registry.host: "me:stale"})
    assert (await refusal()).endswith(f"(a login was sent, from {tmp_path}/config.json)")
    helper(tmp_path, "pass", {"Username": "me", "Secret": "stale"})
    docker_config(tmp_path, credsStore="pass")
    assert (await refusal()).endswith("(a login was sent, from docker-credential-pass)")


async def test_a_pods_event_names_the_secret_whose_login_was_refused(registry, node, tmp_path):
    def secret(name, host):
        data = json.dumps({"auths": {host: {"username": "me", "password": "stale"}}}).encode()
        return {"metadata": {"name": name}, "data": {".dockerconfigjson": base64.b64encode(data).decode()}}

    async def ensure(_key, wanted, credentials, _wake):
        try:
            await NodeImageStore(Layout(tmp_path)).pull(wanted["image"], Credentials.from_cri(credentials[0]))
        except CRIError as error:
            raise ImageError("ErrImagePull", str(error), 10) from error

    services = Mock(machine_logins=lambda: {registry.host: {"username": "old"}}, images=Mock(ensure=ensure))
    services.pull_secrets = AsyncMock(return_value=[secret("other", "a.test"), secret("reg", registry.host)])
    pod, container = {"metadata": {"uid": "u"}}, {"image": f"{registry.host}/app:1"}
    with pytest.raises(StartError) as failure:
        await ContainerStarter(services, print)._image(pod, container, Mock(), container)
    for message in (str(failure.value), services.event.call_args.args[3]):
        assert message.endswith("(a login was sent, from secret reg and the node's config.json)")


async def test_digests_are_labelled(registry, node, tmp_path):
    registry.login, name = "", f"{registry.host}/app:1"
    assert await sextant("image", "pull", name) == (f"pulled {name} (image ID {node.all()[0].id})")
    (file := tmp_path / "note").write_text("text")
    pushed = await asyncio.to_thread(CliRunner().invoke, cli, ["image", "push", "--artifact-type=a/b", str(file), name])
    repository, _, digest = pushed.stdout.strip().partition("@")
    assert (repository, pushed.stderr) == (f"{registry.host}/app", f"pushed {name} (manifest digest {digest})\n")


async def test_what_a_namespace_names_is_not_pulled_with_the_users_login(registry, tmp_path):
    login = {"auths": {registry.host: {"auth": base64.b64encode(b"me:secret").decode()}}}
    (tmp_path / "config.json").write_text(json.dumps(login))
    location, egress = f"oci://{registry.host}/app:1", EgressPolicy().trusting(registry.host)
    with pytest.raises(SextantError, match="layer"):  # it was let in, and the image is no artifact
        await fetch_file(location, 1 << 20)
    with pytest.raises(PermissionDeniedError):
        await fetch_file(location, 1 << 20, egress=egress)
    with pytest.raises(PermissionDeniedError):
        await Storage(Mock(), "tenant", egress=egress).load(location)


@pytest.mark.parametrize("read", [access.user_access, access.user_credentials])
def test_a_login_file_that_leads_nowhere_is_an_error(tmp_path, monkeypatch, read):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    read()
    (tmp_path / "config.json").symlink_to("unmounted")
    with pytest.raises(SextantError, match=r"config\.json: it is a link to unmounted, which does not exist"):
        read()
