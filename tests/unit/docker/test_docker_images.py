"""The engine's names, changes, logins and build contexts."""

import base64
import json
import os
import random
import sys
import tarfile
from contextlib import suppress
from pathlib import Path

import pytest

from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.errors import InvalidArgumentError
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.images import logins, names
from sextant._systems.containers.docker.images.building.context import read_dockerfile, unpack_context
from sextant._systems.containers.docker.images.building.transcript import Transcript
from sextant._systems.containers.docker.images.changes import apply_changes
from sextant._systems.containers.docker.inventory.disk import images_used_by


@pytest.mark.parametrize("name", ["a:1", "me/a:1", "library/a/b:1", "host:5000/library/a:1"])
def test_a_name_is_shown_as_it_was_written(name):
    assert names.familiar(names.parse_name(name)) == name


@pytest.mark.parametrize(("pattern", "is_match"), [("me/app", True), ("*/a?p:1*", True), ("*", False), ("app", False)])
def test_wildcards_stop_at_slashes(pattern, is_match):
    assert names.matches(pattern, "me/app:1.0") == is_match


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("cmd echo $A", {"Cmd": ["/bin/sh", "-c", "echo $A"]}),
        ("ENTRYPOINT []", {"Entrypoint": [], "Cmd": None}),
        ("""ENV B="x $A" C='$A' D=\\$A""", {"Env": ["A=1", "B=x 1", "C=$A", "D=$A"]}),
        ("ENV A two words", {"Env": ["A=two words"]}),
        ('LABEL "a b"=""', {"Labels": {"a b": ""}}),
        ("EXPOSE 80-81 53/UDP", {"ExposedPorts": {"80/tcp": {}, "81/tcp": {}, "53/udp": {}}}),
        ("WORKDIR a\nWORKDIR b$A", {"WorkingDir": "/a/b1"}),
        ("HEALTHCHECK --interval=2s CMD a b", {"Healthcheck": {"Test": ["CMD-SHELL", "a b"], "Interval": 2 * 10**9}}),
    ],
)
def test_a_change_sets_its_field(change, expected):
    assert apply_changes({"Env": ["A=1"]}, [change]) == {"Env": ["A=1"]} | expected


@pytest.mark.parametrize("change", ["RUN true", "FROM a", "ENV A", "ENV A='b", "EXPOSE x", "STOPSIGNAL NO", "USER"])
def test_a_wrong_change_is_refused(change):
    with pytest.raises(InvalidParameterError):
        apply_changes({}, [change])


def test_any_change_is_applied_or_refused():
    generator = random.Random(1)
    keywords = ["CMD", "ENV", "LABEL", "EXPOSE", "VOLUME", "HEALTHCHECK", "WORKDIR", "STOPSIGNAL"]
    for _ in range(1000):
        text = "".join(generator.choices([*"\"'\\$={}[] \n1a", "CMD ", "--timeout="], k=generator.randrange(7)))
        with suppress(InvalidParameterError, InvalidArgumentError):
            assert apply_changes({}, [f"{generator.choice(keywords)} {text}"])


def test_a_pod_uses_the_images_that_it_mounts_and_debugs_with():
    volumes = [{"name": "sdk", "image": {"reference": "sdk:1"}}, {"name": "scratch", "emptyDir": {}}]
    status = {"containerStatuses": [{"imageID": "app"}, {}], "ephemeralContainerStatuses": [{"imageID": "shell"}]}
    assert images_used_by({"spec": {"volumes": volumes}, "status": status}) == ["app", "shell", "sdk:1"]


def test_logins_are_found_by_their_registry():
    header = base64.urlsafe_b64encode(b'{"https://index.docker.io/v1/": {"username": "me", "identitytoken": "t"}}')
    login = logins.parse_logins(header.decode().rstrip("="))["docker.io"]
    assert (login.username, login.identity_token) == ("me", "t")
    assert not logins.parse_login("null").username


@pytest.mark.parametrize("order", [1, -1])
def test_the_login_under_a_registrys_exact_address_wins(order):
    hub = "https://index.docker.io/v1/"
    exact = {hub: "me", "registry.example": "me"}
    others = dict.fromkeys((f"{hub}access-token", f"{hub}refresh-token", "https://registry.example/v2/"), "other")
    entries = {address: {"username": user} for address, user in list((exact | others).items())[::order]}
    found = logins.parse_logins(base64.urlsafe_b64encode(json.dumps(entries).encode()).decode())
    assert {host: login.username for host, login in found.items()} == {"docker.io": "me", "registry.example": "me"}


def test_steps_are_numbered_through_the_stages():
    transcript = Transcript(
        Dockerfile(Path("Dockerfile"), target="b", text="FROM a\nRUN x\nFROM a AS b\nRUN y\nFROM c")
    )
    assert transcript.reword("[2/2] STEP 2/2: RUN y") == "Step 4/4 : RUN y"


@pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="it sets owners")
def test_a_context_is_unpacked_without_its_owners(tmp_path):
    (tmp_path / "text").write_text("FROM scratch")
    os.chown(tmp_path / "text", 4321, 4321)
    with tarfile.open(tmp_path / "archive", "w") as archive:
        archive.add(tmp_path / "text", "Dockerfile")
    unpack_context(tmp_path / "archive", tmp_path / "context")
    assert read_dockerfile(tmp_path / "context", "Dockerfile") == "FROM scratch"
    assert (tmp_path / "context/Dockerfile").stat().st_uid == 0


@pytest.mark.parametrize("name", ["../outside", "link", "."])
def test_a_dockerfile_is_a_file_of_the_context(tmp_path, name):
    (tmp_path / "outside").write_text("FROM scratch")
    (tmp_path / "context").mkdir()
    (tmp_path / "context/link").symlink_to(tmp_path / "outside")
    with pytest.raises(DockerError, match="Cannot locate"):
        read_dockerfile(tmp_path / "context", name)
