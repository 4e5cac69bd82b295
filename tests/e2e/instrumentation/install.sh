#!/bin/sh
# Downloads what test_e2e_instrumentation.py serves as its registries, and its applications' libraries, to the peers' folder.
# Needs npm and Maven. PYTHON names the interpreter that runs the tests.
set -eu
locks=$(cd "$(dirname "$0")/../../../src/sextant/_cluster/addons/instrumentation/assets" && pwd)
python=${PYTHON:-$locks/../../../../../.venv/bin/python}
target=${SEXTANT_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/sextant/peers}/instrumentation
mkdir -p "$target/wheels" "$target/tarballs" "$target/node" "$target/jars"
cd "$target"

for version in $(cut -d' ' -f1 "$locks/python.lock" | uniq); do
    sed -n "s/^$version //p" "$locks/python.lock" >requirements.txt
    "$python" -m pip download -qd wheels --no-deps --only-binary=:all: --platform=any --python-version="$version" -r requirements.txt
done
"$python" -m pip download -qd wheels flask==3.1.2 psycopg2-binary==2.9.11
sed -E 's|.*node_modules/([^ ]+) ([^ ]+) .*|\1@\2|' "$locks/nodejs.lock" | xargs npm pack --silent --ignore-scripts --pack-destination tarballs >/dev/null
npm install --silent --ignore-scripts --prefix node express@5.1.0 pg@8.16.3
agent=io.opentelemetry.javaagent:opentelemetry-javaagent:$(cut -d/ -f5 "$locks/java.lock")
for artifact in "$agent" org.postgresql:postgresql:42.7.8; do
    mvn -q dependency:copy -Dartifact="$artifact" -DoutputDirectory=jars
done
