#!/usr/bin/env bash
# Unpack the wheel that `pip install .` builds into build/ci, so that PYTHONPATH=build/ci tests what users get.
# The tests of installation and of x86-64 virtual machines find the same wheel in the cache.
set -euo pipefail
cd "$(dirname "$0")/../.."

python=${1:?usage: unpack_compiled_form.sh PYTHON}
wheel=$("$python" -m tests.support.wheels)
rm -rf build/ci
"$python" -m zipfile -e "$wheel" build/ci
# The newest mypyc has compiled it, and may need a newer runtime library than the locked one.
python3 -m pip --python "$python" install -q --no-deps --target build/ci librt
"$python" -m compileall -q build/ci/sextant
PYTHONPATH=build/ci "$python" -c 'from sextant._systems.collector.pdata.wire_reader import is_compiled; assert is_compiled()'
