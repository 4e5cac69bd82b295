"""Bills of materials: Go programs, the Python interpreter, the NTIA's minimum elements, and empty bills."""

import io
import json
import subprocess
from pathlib import Path

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.sbom.gobinary import go_packages
from tests.support.peers import peer
from tests.support.registries import sextant

pytestmark = pytest.mark.slow

MODULES = (
    b"path\tm/cmd\nmod\texample.com/m\t(devel)\t\ndep\tgithub.com/a/b\tv1.0.0\th1:x\n"
    b"dep\texample.com/old\tv1.0.0\n=>\texample.com/new\tv2.0.0\th1:y\nbuild\tGOOS=linux\n"
)
FRAMED = bytes(16) + MODULES + bytes(16)
HEADER = b"\xff Go buildinf:\x08\x02" + bytes(16)
PROGRAM = b"\x7fELF" + bytes(12) + HEADER * 2 + b"\x08go1.24.1" + bytes([len(FRAMED) & 127 | 128, 1]) + FRAMED


def test_the_modules_of_a_real_program_are_those_that_go_reports():
    program = peer("helm")
    report = subprocess.run([peer("go"), "version", "-m", program], check=True, capture_output=True, text=True).stdout
    lines = [line.split() for line in report.splitlines()]
    with Path(program).open("rb") as file:
        stdlib, *modules = go_packages(file)
    assert f"go{stdlib.version}" == lines[0][1]
    assert len(modules) == sum(line[0] in ("mod", "dep") for line in lines if line) > 20
    assert {(one.name, one.version) for one in modules} <= {tuple(line[1:3]) for line in lines}


@given(st.integers(0, len(PROGRAM)), st.binary(max_size=4), st.integers(4, len(PROGRAM)))
def test_a_damaged_program_is_read_as_far_as_it_goes(at, new, end):
    assert all(one.purl.isascii() for one in go_packages(io.BytesIO((PROGRAM[:at] + new + PROGRAM[at + 2 :])[:end])))


async def test_programs_and_the_interpreter_are_listed_with_the_minimum_elements(tmp_path):
    files = {
        "app": FileEntry(PROGRAM, mode=0o755),
        "usr/local/lib/python3.13/os.py": FileEntry(b""),
        "opt/x-1.dist-info/METADATA": FileEntry(b'Name: x\nVersion: 1\nAuthor-email: "X Team" <x@example.com>'),
    }
    write_archive(tmp_path / "a.tar", [write_layer(files)], name="a", config={"Env": ["PYTHON_VERSION=3.13.2"]})
    bill = json.loads(await sextant("image", "sbom", tmp_path / "a.tar", "--supplier=Example"))
    suppliers = {one["purl"]: one["supplier"]["name"] for one in bill["components"]}
    assert suppliers == {
        "pkg:generic/python@3.13.2": "Python Software Foundation",
        "pkg:golang/example.com/m@%28devel%29": "example.com",
        "pkg:golang/example.com/new@v2.0.0": "example.com",
        "pkg:golang/github.com/a/b@v1.0.0": "github.com/a",
        "pkg:golang/stdlib@1.24.1": "The Go Authors",
        "pkg:pypi/x@1": "X Team",
    }
    assert bill["dependencies"] == [{"ref": "subject", "dependsOn": list(suppliers)}]
    assert bill["metadata"]["authors"] == [{"name": "Example"}]
    packages = json.loads(await sextant("image", "sbom", "--format=spdx", tmp_path / "a.tar"))["packages"]
    assert all(one["versionInfo"] and one["supplier"].removeprefix("Organization: ") for one in packages)


@pytest.mark.parametrize("form", ["cyclonedx", "spdx"])
@pytest.mark.long(but_every=2)
async def test_an_empty_bill_is_not_attested(served, form):
    image = await served.push()
    await sextant("image", "generate-key-pair")
    (served.root / "bill.json").write_text(await sextant("image", "sbom", "--format", form, image))
    attest = ("image", "attest", "--key=cosign.key", "--type", form, "--predicate=bill.json", image)
    with pytest.raises(click.ClickException, match="lists no components"):
        await sextant(*attest)
    assert await sextant(*attest, "--allow-empty") == str(image)
