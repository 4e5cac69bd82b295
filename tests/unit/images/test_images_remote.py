"""The registry client against the habits of real registries."""

import asyncio
import contextlib
import io
import json
import shutil
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError, PermissionDeniedError, UnavailableError
from sextant._shared.images.local import pull_image
from sextant._shared.images.oci.manifest import OCI_LAYER, Descriptor
from sextant._shared.images.oci.platform import Platform, normalize
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote import repository as repository_module
from sextant._shared.images.remote.access import Access
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from tests.support.certificates import Authority
from tests.support.registry_mocks import NotingClock, basic, mock_registry, relay
from tests.support.waits import delivered

ME = Credentials("me", "secret")
DATA = bytes(range(256)) * 4096
BLOB = Descriptor.of(OCI_LAYER, DATA)
AMD64 = Platform("linux", "amd64")


@pytest.fixture
async def registry():
    async with mock_registry("me:secret") as mock:
        yield mock


@pytest.fixture
def clock():
    return NotingClock()


def opened(registry, clock=None, logins=None, directories=(), host=""):
    access = Access(logins or {registry.host: ME}, hosts_directories=directories, clock=clock or NotingClock())
    return access.open(parse_reference(f"{host or registry.host}/app:1"))


def redirecting(target):
    async def redirect(request):
        return Response(307, [("location", target.url + request.path.replace("/app/", "/other/"))])

    return redirect


def answering(method, *responses, path=""):
    """Return a handler that gives these responses to the first requests of a kind."""
    left = list(responses)

    async def answer(request):
        return left.pop(0) if left and request.method == method and request.path.startswith(path) else None

    return answer


# ------------------------------------------------------------------------------------------------------------- hosts
async def test_each_host_of_a_redirect_gets_its_own_login_and_token(registry):
    async with mock_registry("you:other") as second:
        image, registry.guarded = second.add_image(), redirecting(second)
        async with opened(registry, logins={registry.host: ME, second.host: Credentials("you", "other")}) as repository:
            assert [(await repository.resolve()).digest for _ in range(2)] == [image["digest"]] * 2
    assert registry.authorizations == {basic("me:secret"), f"Bearer {registry.host} repository:app:pull"}
    assert second.authorizations == {basic("you:other"), f"Bearer {second.host} repository:other:pull"}
    assert len(second.scopes) == 1


async def test_a_password_does_not_reach_the_token_server_of_another_host(registry):
    async with mock_registry("me:secret") as second:
        registry.guarded = redirecting(second)
        with contextlib.suppress(PermissionDeniedError):
            async with opened(registry) as repository:
                await repository.resolve()
    assert ("/token" in [request.path for request in second.requests], second.authorizations) == (True, set())


@pytest.mark.parametrize("login", [ME, Credentials(identity_token="me:secret")], ids=["password", "identity token"])
async def test_a_login_follows_a_token_servers_redirect_only_on_that_server(registry, login):
    registry.add_image()
    async with mock_registry() as other:
        for target in (registry, other):
            moved = Response(307, [("location", f"{target.url}/token?scope=repository:app:pull")])
            registry.override = answering("GET" if login == ME else "POST", moved, path="/token")
            with pytest.raises(PermissionDeniedError) if target is other else contextlib.nullcontext():
                async with opened(registry, logins={registry.host: login}) as repository:
                    await repository.resolve()
    assert [(request.method, request.headers.get("authorization")) for request in other.requests] in ([], [("GET", "")])


async def test_a_mirror_gets_its_own_login(registry, tmp_path):
    async with mock_registry("you:other") as mirror:
        mirror.add_image()
        (tmp_path / "_default").mkdir()
        (tmp_path / "_default/hosts.toml").write_text(f'[host."{mirror.url}"]')
        logins = {registry.host: ME, mirror.host: Credentials("you", "other")}
        async with opened(registry, logins=logins, directories=[tmp_path]) as repository:
            await repository.resolve()
    assert (registry.requests, basic("me:secret") in mirror.authorizations) == ([], False)


@pytest.mark.slow
async def test_a_login_in_hosts_toml_goes_to_the_token_server_and_yields_to_the_token(registry, tmp_path):
    registry.add_image()
    (tmp_path / "_default").mkdir()
    (tmp_path / "_default/hosts.toml").write_text(f'[header]\nAuthorization = "{basic("me:secret")}"')
    async with opened(registry, logins={"other.example": ME}, directories=[tmp_path]) as repository:
        await repository.resolve()
    assert registry.requests[-1].headers.get_all("authorization") == [f"Bearer {registry.host} repository:app:pull"]


@pytest.fixture
def proxied(registry, monkeypatch):
    """The mock is also the proxy, which alone knows the names below ``invalid``."""
    for name in ("NO_PROXY", "no_proxy"):
        monkeypatch.setenv(name, "")
    monkeypatch.setenv("HTTP_PROXY", registry.url)


async def test_a_redirect_cannot_have_a_login_sent_in_the_clear(registry, proxied):
    async def redirect(request):
        if request.headers.get("host") == "other.invalid":
            return Response(401, [("www-authenticate", "Basic")])
        return Response(307, [("location", f"http://other.invalid{request.path}")])

    registry.override = redirect
    async with opened(registry, logins={"other.invalid": ME}) as repository:
        with pytest.raises(PermissionDeniedError, match="no basic auth credentials"):
            await repository.resolve()
    assert registry.authorizations == set()


async def test_a_default_port_that_is_spelled_out_is_the_same_host(registry, proxied):
    async def begin(request):
        if request.method == "POST":
            return Response(202, [("location", "http://Registry.invalid:80/v2/app/blobs/uploads/session")])
        return None

    registry.guarded = begin
    access = Access({"registry.invalid": ME}, ["registry.invalid"], (), NotingClock())
    async with access.open(parse_reference("registry.invalid/app:1")) as repository:
        await repository.put_blob(BLOB, DATA)
    assert (registry.blobs[BLOB.digest], registry.methods.count("PUT")) == (DATA, 1)


@pytest.mark.slow
async def test_a_loopback_registry_may_speak_tls_and_is_verified_if_it_has_an_authority(tmp_path):
    own, other = (ClusterPKI(tmp_path / name, SystemClock()) for name in ("own", "other"))
    for pki in (own, other):
        pki.ensure()
    (certificates := tmp_path / "certs.d/_default").mkdir(parents=True)
    async with mock_registry("me:secret", ServerTLS(str(own.server().certificate), str(own.server().key))) as registry:
        for authority in (None, own, other):
            registry.blobs.clear()
            if authority:
                shutil.copy(authority.ca_file, certificates / "ca.crt")
            refused = pytest.raises(UnavailableError, match="certificate")
            with refused if authority is other else contextlib.nullcontext():
                async with opened(registry, directories=[certificates.parent]) as repository:
                    await repository.put_blob(BLOB, DATA)
                    assert await repository.blob(BLOB) == DATA


@pytest.mark.parametrize("hosts_toml", ["", 'server = "http://{}"\nskip_verify = true'], ids=["loopback", "hosts.toml"])
async def test_nothing_goes_in_the_clear_to_a_registry_that_speaks_tls(tmp_path, hosts_toml):
    async with mock_registry(tls=Authority(tmp_path).server_tls()) as registry, relay(registry.host) as (host, sent):
        registry.add_image()
        (tmp_path / "_default").mkdir()
        if hosts_toml:
            (tmp_path / "_default/hosts.toml").write_text(hosts_toml.format(host))
        logins = {host: Credentials(registry_token="sesame")}
        async with opened(registry, logins=logins, directories=[tmp_path], host=host) as repository:
            await repository.resolve()
    assert (registry.authorizations, b"HTTP/1.1" in sent) == ({"Bearer sesame"}, False)


async def test_a_handshake_that_breaks_off_does_not_have_a_token_sent_in_the_clear():
    sent = bytearray()

    async def hang_up(reader, writer):
        sent.extend(await reader.read(4096))
        writer.close()

    async with await asyncio.start_server(hang_up, "127.0.0.1", 0) as server:
        host = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with opened(None, logins={host: Credentials(registry_token="sesame")}, host=host) as repository:
            with pytest.raises(UnavailableError, match="does not answer"):
                await repository.resolve()
    assert (b"GET /v2/ " in sent, b"sesame" in sent) == (True, False)


async def test_a_malformed_realm_is_a_refusal(registry):
    registry.override = answering("GET", Response(401, [("www-authenticate", 'Bearer realm="http://[x"')]))
    async with opened(registry) as repository:
        with pytest.raises(PermissionDeniedError, match="token server's URL"):
            await repository.resolve()


# ----------------------------------------------------------------------------------------------------------- uploads
class Source(io.BytesIO):
    largest_read = 0

    def read(self, size=-1):
        piece = super().read(size)
        self.largest_read = max(self.largest_read, len(piece))
        return piece


@pytest.fixture
def small_chunks(monkeypatch):
    monkeypatch.setattr(repository_module, "CHUNK_BYTES", 400_000)


async def test_a_large_blob_is_streamed_in_one_request(registry, small_chunks):
    registry.guarded, source = answering("PATCH", Response(416)), Source(DATA)
    async with opened(registry) as repository:
        await repository.put_blob(BLOB, source)
    assert (registry.blobs[BLOB.digest], registry.methods) == (DATA, ["HEAD", "HEAD", "POST", "PUT"])
    assert source.largest_read <= 256 << 10


async def test_a_blob_that_is_refused_as_too_large_goes_in_chunks(registry, small_chunks):
    registry.guarded = answering("PUT", Response(413))
    async with opened(registry) as repository:
        await repository.put_blob(BLOB, DATA)
    assert (registry.blobs[BLOB.digest], registry.methods.count("PATCH")) == (DATA, 3)


async def test_a_failed_upload_starts_a_new_session_when_the_server_says(registry, clock):
    registry.guarded = answering("PUT", Response(503, [("retry-after", "3")]))
    async with opened(registry, clock) as repository:
        await repository.put_blob(BLOB, DATA)
    assert (registry.methods[2:], clock.pauses) == (["POST", "PUT", "POST", "PUT"], [3])


async def test_an_upload_ends_when_it_is_refused(registry, tmp_path):
    registry.guarded = answering("PUT", Response(403, body=b'{"errors":[{"code":"DENIED","message":"quota"}]}'))
    with (tmp_path / "sparse").open("w+b") as file:
        file.truncate(size := 1 << 30)
        async with opened(registry) as repository:
            with pytest.raises(
                PermissionDeniedError, match=r"failed to push .* 403: DENIED: quota \(a login was sent\)$"
            ):
                await repository.put_blob(replace(BLOB, size=size), file)
        assert file.tell() < size


async def test_a_push_asks_for_the_right_to_push_from_the_start(registry):
    """Quay creates a repository when a token to push is asked for, and denies all else until then."""

    async def quay(request):
        return None if "push" in request.headers.get("authorization") else Response(401)

    registry.guarded = quay
    async with opened(registry) as repository:
        await repository.put_blob(BLOB, DATA)
    assert registry.scopes == ["repository:app:pull,push"]


async def test_an_expired_token_is_renewed_before_a_blob_is_sent(registry, clock):
    async def slow(request):
        if request.method == "POST":
            later = clock.monotonic() + 1000
            clock.monotonic = lambda: later

    registry.guarded = slow
    async with opened(registry, clock) as repository:
        await repository.put_blob(BLOB, DATA)
    assert (registry.methods.count("PUT"), len(registry.scopes)) == (1, 2)


async def test_an_upload_continues_on_the_host_that_began_it(registry):
    async with mock_registry() as second:
        registry.guarded = redirecting(second)
        async with opened(registry) as repository:
            await repository.put_blob(BLOB, DATA)
    assert (second.blobs[BLOB.digest], "PUT" in registry.methods, second.authorizations) == (DATA, False, set())


# --------------------------------------------------------------------------------------------------------- downloads
def breaking(step, data=DATA, *, takes_ranges=True):
    """Return a handler whose connections break after ``step`` bytes."""

    async def answer(request):
        start = int(request.headers.get("range")[6:-1] or 0) if takes_ranges else 0

        async def pieces():
            yield data[start : start + step]
            await delivered()
            if start + step < len(data):
                raise ConnectionError

        headers = [("content-length", str(len(data) - start))]
        headers += [("content-range", f"bytes {start}-{len(data) - 1}/{len(data)}")] if start else []
        return Response(206 if start else 200, headers, pieces())

    return answer


@pytest.mark.slow
async def test_only_attempts_without_progress_count(registry, clock, tmp_path):
    registry.guarded = breaking(100_000)
    async with opened(registry, clock) as repository:
        await repository.download(BLOB, content := ContentStore(tmp_path))
    assert (content.read(BLOB.digest), clock.pauses) == (DATA, [])


@pytest.mark.slow
async def test_the_same_bytes_again_are_no_progress(registry, clock, tmp_path):
    registry.guarded = breaking(1000, takes_ranges=False)
    async with opened(registry, clock) as repository:
        with pytest.raises(UnavailableError, match="failed to fetch"):
            await repository.download(BLOB, ContentStore(tmp_path))
    assert len(clock.pauses) == 4


async def test_a_manifest_that_breaks_off_is_fetched_again(registry):
    async def once(request):
        registry.guarded = None
        return await breaking(10, registry.manifests["1"][1])(request)

    image, registry.guarded = registry.add_image(), once
    async with opened(registry) as repository:
        assert (await repository.resolve()).digest == image["digest"]


@pytest.mark.parametrize("status", [400, 405])
async def test_referrers_are_found_by_tag_where_the_api_is_refused(registry, status):
    image, registry.guarded = registry.add_image(), answering("GET", Response(status), path="/v2/app/referrers")
    registry.add_index(image, tag=BLOB.digest.replace(":", "-"))
    async with opened(registry) as repository:
        assert [entry.digest for entry in await repository.referrers(BLOB.digest)] == [image["digest"]]


# ------------------------------------------------------------------------------------------------------------ errors
@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ({"errors": [{"code": "DENIED", "message": "a"}, {"code": "X", "detail": "b"}]}, "DENIED: a; X: b"),
        ({"details": "account is locked"}, "account is locked"),
        ({"error": "invalid_grant", "error_description": "expired"}, "invalid_grant: expired"),
        ({"message": "two\nlines\x1b[2J"}, "two lines\N{REPLACEMENT CHARACTER}[2J"),
    ],
)
async def test_a_token_servers_refusal_names_the_image_and_the_reason(registry, body, reason):
    registry.override = answering("GET", Response(403, body=json.dumps(body).encode()), path="/token")
    async with opened(registry) as repository:
        with pytest.raises(PermissionDeniedError) as refusal:
            await repository.resolve()
    assert str(refusal.value) == (
        f'failed to pull image "{registry.host}/app:1": authorization failed: '
        f"token server {registry.host} answered 403: {reason} (a login was sent)"
    )


@pytest.mark.parametrize("path", ["/token", "/v2"])
@pytest.mark.parametrize(("seconds", "pauses"), [(3, [3] * 4), (50, [50] * 2), (21600, [])])
async def test_no_attempt_comes_before_retry_after(registry, clock, path, seconds, pauses):
    limited = [Response(429, [("retry-after", str(seconds))], b"slow down") for _ in range(9)]
    registry.override = answering("GET", *limited, path=path)
    async with opened(registry, clock) as repository:
        with pytest.raises(UnavailableError, match=rf"app:1.* answered 429: slow down \(Retry-After: {seconds}\)"):
            await repository.resolve()
    assert clock.pauses == pauses


async def test_a_refused_head_is_explained_by_a_get(registry):
    async def refuse(_request):
        return Response(412, body=b'{"errors":[{"code":"PROJECTPOLICYVIOLATION","message":"not signed"}]}')

    registry.guarded = refuse
    async with opened(registry) as repository:
        with pytest.raises(UnavailableError, match="412: PROJECTPOLICYVIOLATION: not signed"):
            await repository.claimed_digest()


_JSON = st.recursive(
    st.none() | st.integers(0, 9) | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(["errors", "code", "detail"]), inner),
    max_leaves=5,
)


@pytest.mark.slow
@given(st.binary(max_size=20) | _JSON.map(lambda document: json.dumps(document).encode()))
def test_any_error_page_gives_one_printable_line(body):
    from sextant._shared.images.remote.retries import reason_in

    assert reason_in(body).isprintable()


# ----------------------------------------------------------------------------------------------------------- indexes
@pytest.mark.parametrize("kind", ["nested", "v1", "x86_64", "no platform"])
async def test_indexes_that_containerd_takes(registry, tmp_path, kind):
    image = registry.add_image()
    arm = BLOB.to_json() | {"mediaType": image["mediaType"], "platform": {"os": "linux", "architecture": "arm64"}}
    attestation = arm | {"platform": {"os": "unknown", "architecture": "unknown"}}
    signature = arm | {"platform": {}, "artifactType": "application/vnd.dev.sigstore.bundle.v0.3+json"}
    entries = {
        "nested": registry.add_index(arm, image | {"platform": {"os": "linux", "architecture": "amd64"}}),
        "v1": image | {"platform": {"os": "linux", "architecture": "amd64", "variant": "v1"}},
        "x86_64": image | {"platform": {"os": "Linux", "architecture": "x86_64"}},
        "no platform": image,
    }
    registry.add_index(attestation, signature, arm, entries[kind])
    async with opened(registry) as repository:
        assert (await pull_image(repository, ContentStore(tmp_path), AMD64)).top.digest == image["digest"]


async def test_indexes_are_not_followed_without_end(registry, tmp_path):
    entry = registry.add_image()
    for _ in range(9):
        entry = registry.add_index(entry)
    async with opened(registry) as repository:
        with pytest.raises(ImageError, match="nested too deeply"):
            await pull_image(repository, ContentStore(tmp_path), AMD64)


@pytest.mark.parametrize(
    "spellings",
    ["arm64/ aarch64/8 ARM64/v8.0", "arm/ arm/7 armhf/", "arm/v6 armel/ arm/6", "386/ i386/", "amd64/ x86-64/v1"],
)
def test_spellings_of_a_platform(spellings):
    assert len({normalize("linux", *spelling.split("/")) for spelling in spellings.split()}) == 1
