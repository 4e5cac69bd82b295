"""Each release of crun words its errors differently, and clients know only runc's."""

import json

import pytest

from sextant._systems.containers.runtime.tasks.crun_errors import in_words_of_runc


@pytest.mark.parametrize(
    ("said", "ending"),
    [
        ("the path `/bin/a` exists but it is not executable: Operation not permitted", '"/bin/a": permission denied'),
        ("the path `/bin/a` is not a regular file: Operation not permitted", '"/bin/a": permission denied'),
        ("open `/bin/a`: Not a directory", '"/bin/a": stat /bin/a: not a directory'),
        ("open `/data`: Read-only file system", 'mountpoint for "/data": open: read-only file system'),
        ("create directory `/data`: Read-only file system", 'mountpoint for "/data": open: read-only file system'),
    ],
)
def test_a_message_of_crun_gets_the_words_of_runc(tmp_path, said, ending):
    (tmp_path / "config.json").write_text(json.dumps({"process": {"args": ["/bin/a"]}}))
    assert in_words_of_runc(said, tmp_path).endswith(ending)
