"""Wrong passwords for one Ingress must not hold up the logins to another."""

import asyncio
import threading

import pytest

from sextant._shared.wire.http import passwords
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._systems.mesh.server import basic_auth
from sextant._systems.mesh.server.basic_auth import SCHEMA, BasicAuthService
from tests.support.ingresses import ingress, ingress_class, secret
from tests.support.meshes import world_of


@pytest.fixture
def all_have_asked():
    """Checks wait for this event, since one that ends at once would leave its queue before the next login comes."""
    return threading.Event()


@pytest.fixture
def checked(monkeypatch, all_have_asked):
    """The passwords in the order of their checks. Only "right" is right."""
    seen, lock = [], threading.Lock()

    def matches(password, _hashed):
        assert all_have_asked.wait(60)
        with lock:
            seen.append(password)
        return password == b"right"

    monkeypatch.setattr(basic_auth, "_matches", matches)
    return seen


@pytest.fixture
def login(checked, all_have_asked):
    users = secret("users", {"auth": "ann:{SHA}" + "A" * 27 + "="})
    users["metadata"]["uid"] = "u"
    sites = [ingress(name, host=f"{name}.test", auth_type="basic", auth_secret="users") for name in ("busy", "quiet")]
    service = BasicAuthService(world_of(ingress_class(), users, *sites))

    async def status_of(site, password):
        asyncio.get_running_loop().call_soon(all_have_asked.set)  # after the first step of each gathered login
        context = {"namespace": "default", "ingress": site, "secret_uid": "u"}
        attributes = {
            "request": {"http": {"headers": [{"key": "authorization", "value": basic_header("ann", password)}]}},
            "context_extensions": [{"key": key, "value": value} for key, value in context.items()],
        }
        reply = await service.check(SCHEMA["CheckRequest"].encode({"attributes": attributes}), None)
        denial = SCHEMA["CheckResponse"].decode(reply).get("denied_response")
        return denial["status"]["code"] if denial else 200

    return status_of


async def test_a_login_does_not_wait_behind_the_guesses_at_another_ingress(login, checked):
    statuses = await asyncio.gather(*(login("busy", f"guess {n}") for n in range(200)), login("quiet", "right"))
    assert statuses == [401] * 200 + [200]
    assert checked.index(b"right") < 100


async def test_guesses_beyond_the_queue_are_refused_at_once(login, monkeypatch):
    monkeypatch.setattr(passwords, "_MAX_QUEUED", 5)
    statuses = await asyncio.gather(*(login("busy", f"guess {n}") for n in range(8)), login("quiet", "right"))
    assert statuses == [401] * 5 + [429] * 3 + [200]
    assert await login("busy", "another guess") == 401
