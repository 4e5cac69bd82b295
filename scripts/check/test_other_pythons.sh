#!/usr/bin/env bash
# Run the unit tests on each supported Python but the given one, in an environment .venv-VERSION of its own.
# An interpreter comes from PATH, pyenv, uv or conda-forge. A version that none of them has is a failure.
# TIER selects the tier, by default all.
set -euo pipefail
cd "$(dirname "$0")/../.."

tested=${1:?usage: test_other_pythons.sh PYTHON [PYTEST_FLAG...]}
shift
versions=${SEXTANT_PYTHONS:-3.14 3.15}
downloads=${XDG_CACHE_HOME:-$HOME/.cache}/sextant/pythons

version_of() { "$1" -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>/dev/null; }

# Each of these prints a candidate for the version $1.
from_path() { command -v "python$1"; }
from_pyenv() { echo "$(pyenv prefix "$(pyenv latest "$1")")/bin/python"; }
from_uv() { uv python install -q "$1" && uv python find "$1"; }
from_conda_forge() {
  [ -x "$downloads/$1/bin/python" ] ||
    micromamba create -q -y -p "$downloads/$1" --override-channels -c conda-forge "python=$1" pip >&2
  echo "$downloads/$1/bin/python"
}

find_python() {
  local source python
  for source in from_path from_pyenv from_uv from_conda_forge; do
    # pyenv puts a shim on PATH for each version, which fails unless that version is selected.
    if python=$("$source" "$1" 2>/dev/null) && [ "$(version_of "$python")" = "$1" ]; then
      echo "$python"
      return
    fi
  done
  echo "no Python $1: put python$1 on PATH, or install pyenv, uv or micromamba" >&2
  return 1
}

failed=()
for version in $versions; do
  [ "$version" != "$(version_of "$tested")" ] || continue
  echo "== the unit tests on Python $version"
  python=$(find_python "$version") &&
    make -s PY="$python" VENV=".venv-$version" ".venv-$version/.stamp" &&
    scripts/install/install_peers.sh ".venv-$version/bin/python" python-packages &&
    make -s test PY="$python" VENV=".venv-$version" TIER="${TIER:-all}" PYTEST_FLAGS="tests/unit $*" ||
    failed+=("$version")
done
if [ ${#failed[@]} -gt 0 ]; then
  echo "failed on Python ${failed[*]}" >&2
  exit 1
fi
