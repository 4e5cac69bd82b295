#!/usr/bin/env bash
# Build into dist the source archive and, from it, the pure wheel and a manylinux wheel for each supported Python.
# The wheel of sextant-client is built from the checkout.
# PYTHON has the extra `dist`. SEXTANT_PYTHONS selects versions. A build that fails leaves no dist.
#
# A library needs the glibc that it was linked against, so the compiler and an old glibc come from conda-forge.
# The Pythons do too: the headers of a distribution's Python lead to that distribution's glibc.
set -euo pipefail
cd "$(dirname "$0")/../.."

python=${1:?usage: build_dist.sh PYTHON}
versions=${SEXTANT_PYTHONS:-3.14}
glibc=2.28  # cramjam's wheels need it too
gcc=16
cache=${XDG_CACHE_HOME:-$HOME/.cache}/sextant
toolchain=$cache/toolchains/gcc-$gcc-glibc-$glibc
compiler=$(uname -m)-conda-linux-gnu-gcc
policy=manylinux_${glibc/./_}_$(uname -m)

case $(uname -sm) in
  "Linux x86_64") conda_platform="linux-64" ;;
  "Linux aarch64") conda_platform="linux-aarch64" ;;
  *) echo "dist: manylinux wheels are built on Linux, for x86-64 or arm64" >&2; exit 1 ;;
esac
command -v micromamba >/dev/null || { echo "dist: install micromamba, which fetches the compiler" >&2; exit 1; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset PYTHONPATH SEXTANT_NATIVE_OPTIMIZATION CPPFLAGS LDFLAGS
export PATH=$toolchain/bin:$PATH
unset SEXTANT_WEB_LIBRARIES

from_conda_forge() {
  local prefix=$1
  shift
  [ -e "$prefix/.stamp" ] || micromamba create -q -y -p "$prefix" --override-channels -c conda-forge "$@"
  touch "$prefix/.stamp"
}

build_manylinux_wheel() {
  local version=$1 prefix=$cache/toolchains/python-$1
  from_conda_forge "$prefix" "python=$version" "pip>=25.3"
  # conda-forge's flags for Python, and its specs for GCC, would have the libraries search this machine's folders.
  "$compiler" -dumpspecs >"$work/builtin.specs"
  CC=$compiler CFLAGS="-DNDEBUG -fno-strict-overflow" LDSHARED="$compiler -shared -specs='$work/builtin.specs'" SEXTANT_NATIVE=1 \
    "$prefix/bin/python" -m pip wheel --no-deps --build-constraint requirements.lock -w "$work/$version" "$work"/dist/*.tar.gz
  "$python" -m auditwheel repair --plat "$policy" --only-plat -w "$work/dist" "$work/$version"/*.whl
}

# auditwheel accepts a run path, though users would load whatever someone puts into a folder of that name.
refuse_run_paths() {
  local wheel=$1 unpacked paths
  unpacked=$(mktemp -d -p "$work")
  "$python" -m zipfile -e "$wheel" "$unpacked"
  paths=$(find "$unpacked" -name '*.so' -exec patchelf --print-rpath {} + | sort -u)
  [ -z "$paths" ] || { echo "dist: ${wheel##*/} looks for libraries in $paths" >&2; exit 1; }
}

# Install a wheel as a user would, and have its compiled modules serve a test cluster.
try_wheel() {
  local version=$1 environment=$work/trial-$1
  "$cache/toolchains/python-$version/bin/python" -m venv "$environment"
  "$environment/bin/pip" install -q --no-compile --only-binary :all: "$2"
  "$environment/bin/python" -c 'from sextant._systems.collector.pdata.wire_reader import is_compiled; assert is_compiled()'
  "$environment/bin/sextant" test -- "$environment/bin/sextant" get namespace default
}

rm -rf dist
from_conda_forge "$toolchain" "gcc_impl_$conda_platform=$gcc" "sysroot_$conda_platform=$glibc" patchelf
echo "== the source archive and the pure wheel"
SEXTANT_NATIVE=0 "$python" -m build --outdir "$work/dist"
echo "== the wheel of sextant-client"
"$python" -m build --wheel --outdir "$work/dist" packages/client
for version in $versions; do
  echo "== the $policy wheel for Python $version"
  build_manylinux_wheel "$version"
  refuse_run_paths "$work"/dist/*-"cp${version/./}-$policy.whl"
  try_wheel "$version" "$work"/dist/*-"cp${version/./}-$policy.whl"
done
"$python" -m twine check --strict "$work"/dist/*
mv "$work/dist" dist
