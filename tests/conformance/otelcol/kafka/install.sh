#!/usr/bin/env bash
# Install an Apache Kafka broker from Maven Central into the peers' folder. It needs mvn, and Java to run.
set -euo pipefail
peers=${SEXTANT_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/sextant/peers}
mvn -q -B -f "$(dirname "$0")/pom.xml" dependency:copy-dependencies -DoutputDirectory="$peers/kafka"
