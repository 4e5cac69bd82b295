"""A container's changes on a kernel that renames an image's directories without copying them, as Arch's does."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="it mounts")
SWAP = """
mount -t tmpfs -o size=1m none "$1"; cd "$1"
mkdir -p image/app/lib image/app.new/lib upper work root
echo 1 >image/app/lib/main; echo 1 >image/app/lib/gone; echo 2 >image/app.new/lib/main
touch -r image/app/lib/main image/app.new/lib/main
mount -t overlay -o lowerdir=image,upperdir=upper,workdir=work,redirect_dir=on none root || exit 77
mv root/app root/app.old; mv root/app.new root/app
exec "$2" -c "$3"
"""
COMPARE = """
from pathlib import Path
from sextant._systems.containers.docker.files.changes import compare
print(*(f"{'CAD'[kind]}{path}" for path, kind in compare(Path("root"), [Path("image")], Path("upper"))))
"""


def test_the_files_of_a_swapped_directory_are_changes(tmp_path):
    command = ["unshare", "--mount", "sh", "-ec", SWAP, "sh", tmp_path, sys.executable, COMPARE]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode == 77 or done.stderr.startswith("unshare:"):
        pytest.skip(done.stderr)
    assert done.stdout.split()[:5] == ["C/app", "C/app/lib", "D/app/lib/gone", "C/app/lib/main", "D/app.new"], done
