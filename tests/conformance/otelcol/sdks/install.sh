#!/bin/sh
# install.sh DIRECTORY: the SDKs for the clients beside this file; tests look in otel-sdks of the peers' folder.
set -e
mkdir -p "$1/node"
target=$(realpath "$1")
python3 -m pip install --target "$target/python" opentelemetry-sdk==1.45.2 opentelemetry-exporter-otlp==1.45.2
npm install --prefix "$target/node" --ignore-scripts @opentelemetry/sdk-node@0.223.3 @opentelemetry/api@1.9.1
mvn -q -f "$(dirname "$0")/pom.xml" dependency:copy-dependencies -DoutputDirectory="$target/java/lib"
