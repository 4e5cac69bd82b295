"""The files on the page about runtime plug-ins work as they are printed."""

import json
import re
import runpy
import sys
import tomllib
from dataclasses import replace
from pkgutil import resolve_name

import pytest

from sextant._shared.foundation.config import with_values
from sextant._shared.foundation.registry import Registry
from sextant._shared.images.errors import VerificationError
from sextant._shared.images.oci.manifest import OCI_CONFIG, OCI_MANIFEST, Descriptor, write_manifest
from sextant._shared.images.oci.reference import parse_reference
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._tools.testkit.runtime_conformance import check_runtime, check_verifier
from tests.support.clusters import CHECKOUT
from tests.support.registries import serving
from tests.support.runtimes import busybox_archive, config_for, needs_containers

pytestmark = [pytest.mark.ci, *needs_containers]
PAGE = (CHECKOUT / "docs/reference/runtime-plugins.md").read_text()
FILES = dict(re.findall(r"<!-- file: ([\w.]+) -->\n```\w+\n(.*?)```", PAGE, re.DOTALL))
SETTINGS = tomllib.loads(FILES["runtime.toml"])["plugins"]
ENTRY_POINTS = tomllib.loads(FILES["pyproject.toml"])["project"]["entry-points"]["sextant.factories"]


@pytest.fixture
def package(tmp_path_factory, monkeypatch):
    folder = tmp_path_factory.mktemp("package")
    for name, text in FILES.items():
        (folder / name).write_text(text)
    monkeypatch.syspath_prepend(folder)
    yield folder
    for name in FILES:
        sys.modules.pop(name.removesuffix(".py"), None)


def test_the_pages_own_test_passes(package, tmp_path):
    runpy.run_path(str(package / "test_plugins.py"))["test_snapshotter"](tmp_path)


class Image:
    """A fetcher for one image without layers."""

    def __init__(self, labels):
        self.config = json.dumps({"config": {"Labels": labels}}).encode()
        self.data = write_manifest(Descriptor.of(OCI_CONFIG, self.config), [])
        self.candidate = parse_reference("example.com/app:1"), Descriptor.of(OCI_MANIFEST, self.data), self

    async def manifest(self, target):
        return self.candidate[1], self.data

    async def blob(self, descriptor):
        return self.config


async def test_the_verifier_passes_the_conformance_kit(package):
    await check_verifier(resolve_name("labels:Labels")(["team"]), Image({"team": "a"}).candidate, Image({}).candidate)


def test_every_method_that_the_runtime_calls_is_described():
    sources = "".join(file.read_text() for file in (CHECKOUT / "src/sextant/_systems/containers/runtime").rglob("*.py"))
    called = {name for name in re.findall(r"snapshotter\.([a-z_]+)", sources) if hasattr(Snapshotter, name)}
    assert len(called) > 10
    assert [name for name in called if f"`{name}(" not in PAGE] == []


def test_the_snapshotter_empties_directories_but_follows_no_link(package, tmp_path):
    (tmp_path / "host").mkdir()
    (tmp_path / "host/file").touch()
    snapshotter = resolve_name("slim:Slim")(tmp_path / "snapshots", ["doc", "man"], use_overlay=False)
    layer = snapshotter.new_layer()
    (layer / "fs/doc/a").mkdir(parents=True)
    (layer / "fs/man").symlink_to(tmp_path / "host")
    snapshotter.commit_layer(layer, "layer", "", {"implied": [], "size": 1})
    assert list((snapshotter.prepare("container", "layer") / "doc").iterdir()) == []
    assert (tmp_path / "host/file").exists()


async def test_the_verifier_refuses_a_registrys_image_without_the_label(package, tmp_path):
    factory, uri = resolve_name("labels:FACTORY"), "io.containerd.image-verifier.v1.labels"
    verifier = factory.create(with_values(factory.default_config(), SETTINGS[uri], uri), {})
    async with serving(tmp_path) as registry, registry.open(image := await registry.push()) as repository:
        with pytest.raises(VerificationError, match=r"lacks the labels \['org.opencontainers.image.source'\]"):
            await verifier.verify(image, (await repository.manifest(image.digest))[0], repository)


async def test_a_pod_runs_with_the_pages_package_and_configuration(package, tmp_path):
    plugins = Registry({tuple(name.split("/")): target for name, target in ENTRY_POINTS.items()})
    own = {uri: values for uri, values in SETTINGS.items() if ".cri." not in uri}
    chosen = SETTINGS["io.containerd.cri.v1.images"]["snapshotter"]
    config = replace(config_for(tmp_path), snapshotter=chosen, plugins=own, required_plugins=tuple(own))
    await check_runtime(config, plugins, busybox_archive(tmp_path / "image.tar"))
    assert [(config.root / name).exists() for name in ("slim", "snapshots")] == [True, False]
