"""Which network the steps of Sextant's own builds get from BuildKit."""

import pytest

from sextant.images.building._buildkit.build import BuildKitBuild, _options
from sextant.images.building._request import BuildKit, Request, StepError
from sextant.images.building._secrets import NO_SECRETS
from sextant.images.building.cache import BuildCache
from sextant.images.building.dockerfile import Dockerfile
from sextant.images.remote.access import Access


@pytest.fixture
def cache(tmp_path):
    return BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), print)


@pytest.mark.parametrize(("options", "is_allowed"), [((), True), (("--network=none",), False)])
def test_a_step_cannot_ask_for_the_hosts_network_in_a_build_without_one(tmp_path, cache, options, is_allowed):
    dockerfile = Dockerfile(tmp_path / "Dockerfile", text="FROM scratch\nRUN --network=host true")
    flags = _options(dockerfile, cache.with_options(options), is_on_host=True)
    assert ("--allow=network.host" in flags) == is_allowed


@pytest.mark.parametrize(("flag", "is_left_to_buildah"), [("", False), ("--network=host", True)])
def test_without_root_a_step_on_the_hosts_network_is_left_to_buildah(
    tmp_path, cache, monkeypatch, flag, is_left_to_buildah
):
    monkeypatch.setattr("os.environ", {"HOME": str(tmp_path)})  # no proxy or registry on loopback
    dockerfile = Dockerfile(tmp_path / "Dockerfile", text=f"FROM scratch\nRUN {flag} nc localhost 5432")
    request = Request(dockerfile, tmp_path, tmp_path, NO_SECRETS, (), with_logins=False)
    build = BuildKitBuild(BuildKit("buildctl", "", has_machines_network=False), request, {}, cache)
    assert ("loopback" in build.obstacle()) == is_left_to_buildah


@pytest.mark.parametrize(
    ("line", "options", "is_left_to_buildah"),
    [
        ("npm error connect ECONNREFUSED 127.0.0.1:4873", (), True),
        ("npm error connect ECONNREFUSED ::1:4873", (), True),
        ("HTTPConnectionPool(host='localhost', port=3141): Max retries exceeded", (), True),
        ("npm error connect ECONNREFUSED 127.0.0.1:4873", ("--network=none",), False),
        ("No matching distribution found for chromium==127.0.1", (), False),
        ("connect ENETUNREACH 2001:db8::1:443", (), False),
    ],
)
def test_without_root_a_step_that_fails_on_loopback_is_left_to_buildah(
    tmp_path, cache, line, options, is_left_to_buildah
):
    dockerfile = Dockerfile(tmp_path / "Dockerfile", text="FROM scratch\nRUN install")
    request = Request(dockerfile, tmp_path, tmp_path, NO_SECRETS, (), with_logins=False)
    build = BuildKitBuild(
        BuildKit("buildctl", "", has_machines_network=False), request, {}, cache.with_options(options)
    )
    error = StepError('process "/bin/sh -c install" did not complete successfully: exit code: 1', [line])
    assert bool(build.obstacle_behind(error)) == is_left_to_buildah
